apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dragoman-operator-reboots
rules:
  # A new leader looks for the nodes that have the condition.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
  # reboot-admission.yaml limits this to the one condition.
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: dragoman-operator-reboots
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: dragoman-operator-reboots
subjects:
  - kind: ServiceAccount
    name: dragoman-operator
    namespace: dragoman-operator
