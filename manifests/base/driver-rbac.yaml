# The permissions of the kubelet plugin.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: dragoman-driver
  namespace: dragoman-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dragoman-driver
rules:
  # The Node owns the slices, so that they are deleted with it.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get]
  # get: to prepare a claim. list: to find out whether claims use removed devices.
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims]
    verbs: [get, list]
  # The admission policy restricts this to slices of its own node.
  - apiGroups: [resource.k8s.io]
    resources: [resourceslices]
    verbs: [get, list, watch, create, update, delete]
  # These resources do not exist. The admission policy asks for them: it applies to whoever has the
  # first permission, and allows slices of the drivers that the second one names.
  - apiGroups: [dragoman.internal]
    resources: [policies]
    resourceNames: [driver]
    verbs: [obey]
  - apiGroups: [dragoman.internal]
    resources: [drivers]
    resourceNames: [gpu.example.com]
    verbs: [publish]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: dragoman-driver
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: dragoman-driver
subjects:
  - kind: ServiceAccount
    name: dragoman-driver
    namespace: dragoman-system
---
# Events about the Node are created in the namespace default.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: dragoman-driver-events
  namespace: default
rules:
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: dragoman-driver-events
  namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dragoman-driver-events
subjects:
  - kind: ServiceAccount
    name: dragoman-driver
    namespace: dragoman-system
