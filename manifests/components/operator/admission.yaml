# Limits the DeviceTaintRules that the operator may write, which RBAC cannot do: their names
# begin with dragoman-, they taint a single device at most, and only those of a DeviceMaintenance evict pods.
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
      # In any namespace, so that the policy also applies after installing it in another one.
      expression: >-
        request.userInfo.username.startsWith('system:serviceaccount:') &&
        request.userInfo.username.endsWith(':dragoman-operator')
  variables:
    - name: rule
      expression: "request.operation == 'DELETE' ? oldObject : object"
    - name: selectsOneDevice
      expression: >-
        has(variables.rule.spec.deviceSelector) && has(variables.rule.spec.deviceSelector.driver) &&
        has(variables.rule.spec.deviceSelector.pool) && has(variables.rule.spec.deviceSelector.device)
    # The garbage collector deletes such a rule if its owner does not exist.
    - name: ofMaintenance
      expression: >-
        has(variables.rule.metadata.ownerReferences) && variables.rule.metadata.ownerReferences.exists(owner,
        owner.apiVersion.startsWith('dragoman.internal/') && owner.kind == 'DeviceMaintenance')
  validations:
    - expression: variables.rule.metadata.name.startsWith('dragoman-')
      messageExpression: "'the operator may write only its own rules, not ' + variables.rule.metadata.name"
    - expression: >-
        request.operation == 'DELETE' || variables.rule.spec.taint.effect in ['None', 'NoSchedule'] ||
        variables.ofMaintenance
      messageExpression: "'the operator may not create a rule with effect ' + variables.rule.spec.taint.effect"
    - expression: >-
        request.operation == 'DELETE' || variables.rule.spec.taint.effect == 'None' || variables.selectsOneDevice
      message: a rule of the operator that taints a device must select one device by driver, pool and device
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: dragoman-operator-own-rules
spec:
  policyName: dragoman-operator-own-rules
  validationActions: [Deny]
