# A claim for all GPUs of a node is not allocated while one of them is tainted, so its monitor would stay Pending.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata:
  name: dragoman-monitors-tolerate
spec:
  failurePolicy: Ignore
  reinvocationPolicy: Never
  matchConstraints:
    # The namespaces of your clients, and no others.
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: In, values: [gpu-operator]}
    resourceRules:
      - apiGroups: [resource.k8s.io]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [resourceclaims]
  mutations:
    # Before 1.38, kube-controller-manager does not take a toleration without an effect for NoExecute.
    - patchType: JSONPatch
      jsonPatch:
        expression: >-
          object.spec.devices.requests.transformList(index, item, item.?exactly.?adminAccess.orValue(false), JSONPatch{
          op: "add", path: "/spec/devices/requests/" + string(index) + "/exactly/tolerations",
          value: [{"operator": "Exists", "effect": "NoSchedule"}, {"operator": "Exists", "effect": "NoExecute"}]})
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata:
  name: dragoman-monitors-tolerate
spec:
  policyName: dragoman-monitors-tolerate
