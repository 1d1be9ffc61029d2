# RBAC allows the driver to write all ResourceSlices. This policy restricts it to slices of its own
# driver on the node of its pod, which is in the token of the service account.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: dragoman-driver-own-slices
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [resource.k8s.io]
        apiVersions: [v1, v1beta1, v1beta2]
        operations: [CREATE, UPDATE, DELETE]
        resources: [resourceslices]
  matchConditions:
    - name: by-the-driver
      # In any namespace, so that the policy also applies after a change of the namespace.
      expression: >-
        request.userInfo.username.startsWith('system:serviceaccount:') &&
        request.userInfo.username.endsWith(':dragoman-driver')
  variables:
    - name: node
      expression: request.userInfo.?extra[?'authentication.kubernetes.io/node-name'][?0].orValue('')
    - name: slice
      expression: "request.operation == 'DELETE' ? oldObject : object"
  validations:
    - expression: variables.node != ''
      message: the token has no node name; use a token that is bound to the pod of the driver
    - expression: variables.slice.spec.?nodeName.orValue('') == variables.node
      messageExpression: "'a driver on node ' + variables.node + ' may write slices of that node only'"
    - expression: variables.slice.spec.driver == 'gpu.example.com'
      messageExpression: "'this service account may not write slices of driver ' + variables.slice.spec.driver"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: dragoman-driver-own-slices
spec:
  policyName: dragoman-driver-own-slices
  validationActions: [Deny]
