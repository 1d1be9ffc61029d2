# Rejects the misspelt fields that the CRD keeps, whichever client sends them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: dragoman-repair-policy-fields
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [dragoman.internal]
        apiVersions: [v1alpha1]
        operations: [CREATE, UPDATE]
        resources: [devicerepairpolicies]
  matchConditions:
    - name: not-being-deleted
      expression: "!has(object.metadata.deletionTimestamp)"
  variables:
    - name: spec
      expression: dyn(object.spec)
    # `make manifests` takes these two from the CRD.
    - name: specFields
      expression: "['when', 'devices', 'together', 'drain', 'repair', 'pauseClients', 'restartDriver', 'test', 'attempts', 'relapseWindow', 'repeatedFaults', 'retestAfterReboot', 'waitTimeout', 'massFaultShare', 'maxUnavailable', 'maxFailed', 'requireApproval', 'dryRun']"
    - name: parts
      expression: "{'when': ['taints', 'alerts', 'blind', 'latch', 'unhealthy', 'for'], 'together': ['attributes', 'counterSets'], 'drain': ['evict', 'deadline', 'maxTerminating'], 'repair': ['template', 'timeout', 'exitCodes'], 'test': ['template', 'timeout', 'deviceClassName'], 'repeatedFaults': ['count', 'days']}"
    - name: unknown
      expression: >-
        dyn(object).filter(name, !(name in ['apiVersion', 'kind', 'metadata', 'spec', 'status'])) +
        variables.spec.filter(name, variables.spec[name] == null || !(name in variables.specFields)) +
        variables.spec.filter(part, part in variables.parts && variables.spec[part] != null).map(part,
        variables.spec[part].filter(name, !(name in variables.parts[part])).map(name, string(part) + '.' + string(name))
        ).filter(names, size(names) > 0).map(names, names[0])
  validations:
    - expression: size(variables.unknown) == 0
      messageExpression: >-
        'field ' + string(variables.unknown[0]) + ' is unknown or null; see kubectl explain devicerepairpolicy.spec'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: dragoman-repair-policy-fields
spec:
  policyName: dragoman-repair-policy-fields
  validationActions: [Deny]
