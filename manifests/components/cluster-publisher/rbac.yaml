# The permissions of the cluster publisher.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: dragoman-cluster-publisher
  namespace: dragoman-publisher
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dragoman-cluster-publisher
rules:
  # The admission policy restricts this to slices of its own driver without a node.
  - apiGroups: [resource.k8s.io]
    resources: [resourceslices]
    verbs: [list, watch, create, update, delete]
  # To find out whether claims use removed devices.
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims]
    verbs: [get, list]
  # These resources do not exist. The admission policy asks for them: it applies to whoever has the
  # first permission, and allows slices of the drivers that the second one names.
  - apiGroups: [dragoman.internal]
    resources: [policies]
    resourceNames: [cluster-publisher]
    verbs: [obey]
  - apiGroups: [dragoman.internal]
    resources: [drivers]
    resourceNames: [ports.example.com]
    verbs: [publish]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: dragoman-cluster-publisher
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: dragoman-cluster-publisher
subjects:
  - kind: ServiceAccount
    name: dragoman-cluster-publisher
    namespace: dragoman-publisher
---
# The Lease of the replicas (RBAC cannot restrict create to a name), and Events about the pod.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: dragoman-cluster-publisher
  namespace: dragoman-publisher
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [ports.example.com-publisher]
    verbs: [get, update]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: dragoman-cluster-publisher
  namespace: dragoman-publisher
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dragoman-cluster-publisher
subjects:
  - kind: ServiceAccount
    name: dragoman-cluster-publisher
    namespace: dragoman-publisher
