# Limits the DeviceTaintRules that the operator may write, which RBAC cannot do: their names
# begin with dragoman-, they taint a single device at most, and they evict pods only if the operator may delete pods.
# The operator changes no rule. If its handlers have that right, kopf may keep its annotations on any rule.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: dragoman-operator-own-rules
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [resource.k8s.io]
        apiVersions: [v1, v1beta2, v1alpha3]
        operations: [CREATE, UPDATE, DELETE]
        resources: [devicetaintrules]
  matchConditions:
    - name: by-the-operator
      # Whoever is bound to the role, so that the policy also applies to an account with another name or
      # namespace. Administrators have every permission, and are left out.
      expression: >-
        request.userInfo.username.endsWith(':dragoman-operator') ||
        authorizer.group('dragoman.internal').resource('policies').name('operator').check('obey').allowed() &&
        !authorizer.group('dragoman.internal').resource('policies').name('operator').check('*').allowed()
  variables:
    - name: rule
      expression: "request.operation == 'DELETE' ? oldObject : object"
    - name: selectsOneDevice
      expression: >-
        has(variables.rule.spec.deviceSelector) && has(variables.rule.spec.deviceSelector.driver) &&
        has(variables.rule.spec.deviceSelector.pool) && has(variables.rule.spec.deviceSelector.device)
    # A policy cannot tell whether the owner exists, so this guards against mistakes only.
    - name: ofMaintenance
      expression: >-
        has(variables.rule.metadata.ownerReferences) && variables.rule.metadata.ownerReferences.exists(owner,
        owner.apiVersion.startsWith('dragoman.internal/') && owner.kind == 'DeviceMaintenance')
    - name: annotations
      expression: object.metadata.?annotations.orValue({})
    - name: oldAnnotations
      expression: oldObject.metadata.?annotations.orValue({})
  validations:
    - expression: >-
        request.operation != 'UPDATE' ||
        object.metadata.?finalizers.orValue([]) == oldObject.metadata.?finalizers.orValue([]) ||
        object.metadata.?finalizers.orValue([]) ==
        oldObject.metadata.?finalizers.orValue([]).filter(name, !name.startsWith('kopf.zalando.org/'))
      message: the operator may not set the finalizers of a rule, since a deleted rule would go on evicting; use kopf.on.event
    - expression: >-
        request.operation != 'UPDATE' ||
        object.spec == oldObject.spec &&
        object.metadata.?labels == oldObject.metadata.?labels &&
        object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences &&
        [variables.annotations, variables.oldAnnotations].all(annotations, annotations.all(key,
        key.startsWith('kopf.zalando.org/') || variables.annotations[?key] == variables.oldAnnotations[?key]))
      message: the operator may change nothing of a rule but the annotations that begin with kopf.zalando.org/
    - expression: request.operation == 'UPDATE' || variables.rule.metadata.name.startsWith('dragoman-')
      messageExpression: "'the operator may write only its own rules, not ' + variables.rule.metadata.name"
    - expression: >-
        request.operation != 'CREATE' || variables.rule.spec.taint.effect in ['None', 'NoSchedule'] ||
        variables.ofMaintenance
      messageExpression: "'the operator may not create a rule with effect ' + variables.rule.spec.taint.effect"
    - expression: >-
        request.operation != 'CREATE' || variables.rule.spec.taint.effect in ['None', 'NoSchedule'] ||
        authorizer.group('').resource('pods').check('delete').allowed()
      message: a rule with effect NoExecute deletes pods, which the operator may do only with components/operator-deleting
    - expression: >-
        request.operation != 'CREATE' || variables.rule.spec.taint.effect == 'None' || variables.selectsOneDevice
      message: a rule of the operator that taints a device must select one device by driver, pool and device
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: dragoman-operator-own-rules
spec:
  policyName: dragoman-operator-own-rules
  validationActions: [Deny]
---
# Rejects the misspelt fields and nulls that the CRD keeps, whichever client sends them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: dragoman-maintenance-fields
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [dragoman.internal]
        apiVersions: [v1alpha1]
        operations: [CREATE, UPDATE]
        resources: [devicemaintenances]
  matchConditions:
    - name: not-being-deleted
      expression: "!has(object.metadata.deletionTimestamp)"
  variables:
    # `make manifests` takes these two from the CRD.
    - name: specFields
      expression: "['devices', 'maxTerminating', 'deadline', 'dryRun', 'evict', 'reason']"
    - name: deviceFields
      expression: "['driver', 'pool', 'device', 'node', 'expression', 'uuid', 'pciAddress']"
    - name: unknown
      expression: >-
        dyn(object).filter(name, !(name in ['apiVersion', 'kind', 'metadata', 'spec', 'status'])) +
        dyn(object.spec).filter(name, !(name in variables.specFields))
    - name: wrong
      expression: >-
        dyn(object.spec.devices).map(item, item.filter(name,
        !(name in variables.deviceFields) || item[name] == null)).filter(names, size(names) > 0)
  validations:
    - expression: size(variables.unknown) == 0
      messageExpression: >-
        'unknown field ' + string(variables.unknown[0]) + '; spec has devices, maxTerminating, deadline, dryRun, evict and reason'
    # kubectl apply drops nulls from a new object, but not from its annotation.
    - expression: >-
        request.operation != 'CREATE' ||
        !object.metadata.?annotations[?'kubectl.kubernetes.io/last-applied-configuration'].orValue('')
        .matches('"(driver|pool|device|node|expression|uuid|pciAddress)":null')
      message: a field of spec.devices is null; give it a value, or leave it out to select all
    - expression: >-
        !dyn(object.spec).exists(name, name in ['dryRun', 'evict'] && dyn(object.spec)[name] == null) &&
        (request.operation != 'CREATE' ||
        !object.metadata.?annotations[?'kubectl.kubernetes.io/last-applied-configuration'].orValue('')
        .matches('"(dryRun|evict)":null'))
      message: dryRun or evict is null; set it to true or false, or leave it out
    - expression: size(variables.wrong) == 0
      messageExpression: >-
        'field ' + string(variables.wrong[0][0]) + ' in spec.devices is unknown or null; use driver, pool, device, node or expression, or uuid and pciAddress'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: dragoman-maintenance-fields
spec:
  policyName: dragoman-maintenance-fields
  validationActions: [Deny]
---
# Before Kubernetes 1.36, whoever may patch the status of claims can deallocate any of them. This policy restricts an
# operator with that permission as later versions do: to status.devices of the drivers whose devices it attaches.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: dragoman-operator-claim-status
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [resource.k8s.io]
        apiVersions: [v1, v1beta1, v1beta2]
        operations: [UPDATE]
        resources: [resourceclaims/status]
  matchConditions:
    - name: by-the-operator
      # As above. The scheduler, which writes most, does not wait for the authorizer.
      expression: >-
        request.userInfo.username != 'system:kube-scheduler' && (request.userInfo.username.endsWith(':dragoman-operator') ||
        authorizer.group('dragoman.internal').resource('policies').name('operator').check('obey').allowed() &&
        !authorizer.group('dragoman.internal').resource('policies').name('operator').check('*').allowed())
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
  validations:
    - expression: >-
        object.?status.?allocation == oldObject.?status.?allocation &&
        object.?status.?reservedFor == oldObject.?status.?reservedFor
      message: the operator may not change status.allocation or status.reservedFor of a claim
    # The cost limit of an expression allows no question to the authorizer for each entry.
    - expression: variables.drivers.all(driver, driver == variables.drivers[0])
      message: the operator may change status.devices of only one driver in a request
    - expression: >-
        size(variables.drivers) == 0 ||
        authorizer.group('resource.k8s.io').resource('resourceclaims').subresource('driver').namespace(request.namespace)
        .name(variables.drivers[0]).check('arbitrary-node:patch').allowed()
      messageExpression: >-
        'the operator may not change status.devices of driver ' + variables.drivers[0] +
        '; name the driver in its ClusterRole, for the resource resourceclaims/driver'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: dragoman-operator-claim-status
spec:
  policyName: dragoman-operator-claim-status
  validationActions: [Deny]
