# RBAC allows the driver to write all ResourceSlices. This policy restricts it to slices of its own
# driver and pools on the node of its pod, which is in the token of the service account.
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
      # Whoever is bound to the role, so that the policy also applies to an account with another name or
      # namespace. Administrators have every permission, and are left out.
      expression: >-
        request.userInfo.username.endsWith(':dragoman-driver') ||
        authorizer.group('dragoman.internal').resource('policies').name('driver').check('obey').allowed() &&
        !authorizer.group('dragoman.internal').resource('policies').name('driver').check('*').allowed()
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
    - expression: authorizer.group('dragoman.internal').resource('drivers').name(variables.slice.spec.driver).check('publish').allowed()
      messageExpression: >-
        'this service account may not write slices of driver ' + variables.slice.spec.driver +
        '; name the driver in its ClusterRole, for the resource drivers of dragoman.internal'
    # A slice with the name of another node's pool could replace that pool, and evict its pods.
    - expression: >-
        request.operation == 'DELETE' || object.spec.pool.name.split('/')[0] == variables.node ||
        authorizer.group('dragoman.internal').resource('pools').name(object.spec.pool.name).check('publish').allowed()
      messageExpression: >-
        'a driver on node ' + variables.node + ' may not write pool ' + object.spec.pool.name + '; name the pool ' +
        variables.node + ' or ' + variables.node + '/SUFFIX, or install components/other-pool-names'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: dragoman-driver-own-slices
spec:
  policyName: dragoman-driver-own-slices
  validationActions: [Deny]
