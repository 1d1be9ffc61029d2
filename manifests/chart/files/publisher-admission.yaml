# RBAC allows the publisher to write all ResourceSlices. This policy restricts it to slices of its own
# driver that belong to no node, before and after an update.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: dragoman-cluster-publisher-own-slices
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [resource.k8s.io]
        apiVersions: [v1, v1beta1, v1beta2]
        operations: [CREATE, UPDATE, DELETE]
        resources: [resourceslices]
  matchConditions:
    - name: by-the-cluster-publisher
      # Whoever is bound to the role, so that the policy also applies to an account with another name or
      # namespace. Administrators have every permission, and are left out.
      expression: >-
        request.userInfo.username.endsWith(':dragoman-cluster-publisher') ||
        authorizer.group('dragoman.internal').resource('policies').name('cluster-publisher').check('obey').allowed() &&
        !authorizer.group('dragoman.internal').resource('policies').name('cluster-publisher').check('*').allowed()
  variables:
    - name: slices
      expression: >-
        request.operation == 'CREATE' ? [object] :
        request.operation == 'DELETE' ? [oldObject] : [oldObject, object]
  validations:
    - expression: variables.slices.all(s, s.spec.?nodeName.orValue('') == '')
      message: a publisher without a node may write slices without nodeName only
    - expression: >-
        variables.slices.all(s,
        !s.metadata.?ownerReferences.orValue([]).exists(o, o.kind == 'Node'))
      message: a publisher without a node may not write slices that a Node owns
    - expression: authorizer.group('dragoman.internal').resource('drivers').name(variables.slices[0].spec.driver).check('publish').allowed()
      messageExpression: >-
        'this service account may not write slices of driver ' + variables.slices[0].spec.driver
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: dragoman-cluster-publisher-own-slices
spec:
  policyName: dragoman-cluster-publisher-own-slices
  validationActions: [Deny]
