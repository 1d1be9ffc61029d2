apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dragoman-operator-deleting
rules:
  # With this permission the admission policy also accepts the NoExecute rules of a deadline.
  - apiGroups: [""]
    resources: [pods]
    verbs: [delete]
  # Sets the condition DisruptionTarget before a deletion.
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: dragoman-operator-deleting
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: dragoman-operator-deleting
subjects:
  - kind: ServiceAccount
    name: dragoman-operator
    namespace: dragoman-operator
