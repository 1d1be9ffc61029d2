apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dragoman-operator-repair
rules:
  - apiGroups: [dragoman.internal]
    resources: [devicerepairpolicies]
    verbs: [get, list, watch]
  - apiGroups: [dragoman.internal]
    resources: [devicerepairpolicies/status]
    verbs: [patch]
  - apiGroups: [dragoman.internal]
    resources: [devicerepairs]
    verbs: [get, list, create, patch, delete]
  - apiGroups: [dragoman.internal]
    resources: [devicerepairs/status]
    verbs: [update]
  - apiGroups: [dragoman.internal]
    resources: [devicemaintenances]
    verbs: [create, delete]
  # No device is drained for a test whose class does not exist.
  - apiGroups: [resource.k8s.io]
    resources: [deviceclasses]
    verbs: [get]
  # A repair ends with its node, and notices its reboot.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: dragoman-operator-repair
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: dragoman-operator-repair
subjects:
  - kind: ServiceAccount
    name: dragoman-operator
    namespace: dragoman-operator
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: dragoman-operator-repair
  namespace: dragoman-repair
rules:
  - apiGroups: [""]
    resources: [podtemplates]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    verbs: [create, delete]
  # For tests that get the device itself.
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims]
    verbs: [create, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: dragoman-operator-repair
  namespace: dragoman-repair
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dragoman-operator-repair
subjects:
  - kind: ServiceAccount
    name: dragoman-operator
    namespace: dragoman-operator
