apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dragoman-driver-conditions
rules:
  # update is for claims that refuse a patch (docs/operate/troubleshooting.md).
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims/status]
    verbs: [patch, update]
  # Entries of this driver, in claims that are allocated to the node of the token. Before 1.36 the
  # admission policy of base enforces that.
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims/driver]
    resourceNames: [fabric.example.com]
    verbs: [associated-node:patch, associated-node:update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: dragoman-driver-conditions
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: dragoman-driver-conditions
subjects:
  - kind: ServiceAccount
    name: dragoman-driver
    namespace: dragoman-system
