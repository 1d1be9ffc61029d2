# Whoever may patch the status of nodes can also change their labels, addresses and readiness. This policy limits the
# operator to its own condition.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: dragoman-operator-node-condition
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [nodes/status]
  matchConditions:
    - name: by-the-operator
      # As in components/operator/admission.yaml. Kubelets do not wait for the authorizer.
      expression: >-
        !request.userInfo.username.startsWith('system:node:') && (request.userInfo.username.endsWith(':dragoman-operator') ||
        authorizer.group('dragoman.internal').resource('policies').name('operator').check('obey').allowed() &&
        !authorizer.group('dragoman.internal').resource('policies').name('operator').check('*').allowed())
  variables:
    # Both directions, so that nothing is added and nothing is removed.
    - name: pairs
      expression: "[[dyn(object), dyn(oldObject)], [dyn(oldObject), dyn(object)]]"
  validations:
    - expression: >-
        variables.pairs.all(p, p[0].metadata.all(key,
        key == 'managedFields' || key in p[1].metadata && p[0].metadata[key] == p[1].metadata[key]))
      message: the operator may not change the metadata of a node
    - expression: >-
        variables.pairs.all(p, p[0].status.all(key,
        key == 'conditions' || key in p[1].status && p[0].status[key] == p[1].status[key]))
      message: the operator may change only the condition DeviceNeedsReboot of a node
    - expression: >-
        variables.pairs.all(p, p[0].status.?conditions.orValue([]).all(condition,
        condition.type == 'DeviceNeedsReboot' || condition in p[1].status.?conditions.orValue([])))
      message: the operator may change only the condition DeviceNeedsReboot of a node
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: dragoman-operator-node-condition
spec:
  policyName: dragoman-operator-node-condition
  validationActions: [Deny]
