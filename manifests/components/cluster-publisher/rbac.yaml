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
    verbs: [list]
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
