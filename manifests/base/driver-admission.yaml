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
        variables.node + ' or ' + variables.node + '/SUFFIX, or install components/other-pool-names' +
        '; before you rename a pool, stop the workloads that use it'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: dragoman-driver-own-slices
spec:
  policyName: dragoman-driver-own-slices
  validationActions: [Deny]
---
# Before Kubernetes 1.36, whoever may patch the status of claims can deallocate any of them. This policy restricts a
# driver with that permission as later versions do: to its own entries of status.devices, in claims of its node.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: dragoman-driver-claim-status
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [resource.k8s.io]
        apiVersions: [v1, v1beta1, v1beta2]
        operations: [UPDATE]
        resources: [resourceclaims/status]
  matchConditions:
    - name: by-the-driver
      # As above. The scheduler, which writes most, does not wait for the authorizer.
      expression: >-
        request.userInfo.username != 'system:kube-scheduler' && (request.userInfo.username.endsWith(':dragoman-driver') ||
        authorizer.group('dragoman.internal').resource('policies').name('driver').check('obey').allowed() &&
        !authorizer.group('dragoman.internal').resource('policies').name('driver').check('*').allowed())
  variables:
    - name: before
      expression: oldObject.?status.?devices.orValue([])
    - name: after
      expression: object.?status.?devices.orValue([])
    # The driver of each entry that is added, changed or removed.
    - name: drivers
      expression: >-
        variables.after.filter(entry, !(entry in variables.before)).map(entry, entry.driver) +
        variables.before.filter(entry, !(entry in variables.after)).map(entry, entry.driver)
    - name: onThisNode
      expression: >-
        object.?status.?allocation.?nodeSelector.?nodeSelectorTerms.orValue([]).map(term,
        term.?matchFields.orValue([]).map(field, [field.key, field.operator] + field.?values.orValue([]))) ==
        [[['metadata.name', 'In', request.userInfo.?extra[?'authentication.kubernetes.io/node-name'][?0].orValue('')]]]
    - name: mayPublish
      expression: authorizer.group('dragoman.internal').resource('drivers').name(variables.drivers[0]).check('publish').allowed()
    - name: mayOnItsNode
      expression: >-
        authorizer.group('resource.k8s.io').resource('resourceclaims').subresource('driver').namespace(request.namespace)
        .name(variables.drivers[0]).check('associated-node:patch').allowed()
    - name: mayOnAnyNode
      expression: >-
        authorizer.group('resource.k8s.io').resource('resourceclaims').subresource('driver').namespace(request.namespace)
        .name(variables.drivers[0]).check('arbitrary-node:patch').allowed()
  validations:
    - expression: >-
        object.?status.?allocation == oldObject.?status.?allocation &&
        object.?status.?reservedFor == oldObject.?status.?reservedFor
      message: a driver may not change status.allocation or status.reservedFor of a claim
    # The cost limit of an expression allows no question to the authorizer for each entry.
    - expression: variables.drivers.all(driver, driver == variables.drivers[0])
      message: a driver may change status.devices of only one driver in a request
    - expression: size(variables.drivers) == 0 || variables.onThisNode || variables.mayOnAnyNode
      message: a driver may change status.devices only of claims that are allocated to the node in its token
    - expression: >-
        size(variables.drivers) == 0 || variables.mayPublish || variables.mayOnItsNode || variables.mayOnAnyNode
      messageExpression: >-
        'this service account may not change status.devices of driver ' + variables.drivers[0] +
        '; name the driver in its ClusterRole, for the resource resourceclaims/driver'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: dragoman-driver-claim-status
spec:
  policyName: dragoman-driver-claim-status
  validationActions: [Deny]
