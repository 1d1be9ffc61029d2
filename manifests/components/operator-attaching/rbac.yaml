apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dragoman-operator-attaching
rules:
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims]
    verbs: [get]
  # update is for claims that refuse a patch (docs/operate/troubleshooting.md).
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims/status]
    verbs: [patch, update]
  # For the entries of status.devices. List the drivers that have an attacher.
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims/driver]
    resourceNames: [fabric.example.com]
    verbs: [arbitrary-node:patch, arbitrary-node:update]
  # Its UID identifies the cluster to the fabric.
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [kube-system]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: dragoman-operator-attaching
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: dragoman-operator-attaching
subjects:
  - kind: ServiceAccount
    name: dragoman-operator
    namespace: dragoman-operator
