# The permissions of the operator. Those marked (evict) are not used in mode observe. It cannot delete pods without
# components/operator-deleting.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: dragoman-operator
  namespace: dragoman-operator
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dragoman-operator
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  # Mode evict, and DeviceMaintenances in every mode.
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims]
    verbs: [list, watch]
  # get: checks the taint again before an eviction.
  - apiGroups: [resource.k8s.io]
    resources: [resourceslices, devicetaintrules]
    verbs: [get, list, watch]
  # Only with --explain-pending-after.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list]
  # To count the pods that wait for an extended resource.
  - apiGroups: [resource.k8s.io]
    resources: [deviceclasses]
    verbs: [list]
  # Test rules of mode auto, taints after failed attachments (docs/build/binding.md) and for maintenance.
  # admission.yaml limits these verbs to rules of the operator.
  - apiGroups: [resource.k8s.io]
    resources: [devicetaintrules]
    verbs: [create, delete]
  # This resource does not exist. The admission policy applies to whoever has this permission.
  - apiGroups: [dragoman.internal]
    resources: [policies]
    resourceNames: [operator]
    verbs: [obey]
  # The owner of test rules and of taints after failed attachments, so that uninstalling deletes them.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingadmissionpolicies]
    resourceNames: [dragoman-operator-own-rules]
    verbs: [get]
  # (evict) Sets the condition EvictionInProgress.
  - apiGroups: [resource.k8s.io]
    resources: [devicetaintrules/status]
    verbs: [patch]
  - apiGroups: [dragoman.internal]
    resources: [devicemaintenances]
    verbs: [get, list, watch]
  - apiGroups: [dragoman.internal]
    resources: [devicemaintenances/status]
    verbs: [patch]
  # Whether all pods that share a claim may be evicted together.
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list]
  # In the namespaces of pods and claims; Events about rules are in the namespace default.
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create]
  # This resource does not exist. The admission policy applies to whoever has this permission.
  - apiGroups: [dragoman.internal]
    resources: [policies]
    resourceNames: [operator]
    verbs: [obey]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: dragoman-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: dragoman-operator
subjects:
  - kind: ServiceAccount
    name: dragoman-operator
    namespace: dragoman-operator
---
# Leader election. RBAC cannot limit the verb create to a name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: dragoman-operator
  namespace: dragoman-operator
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [dragoman-operator]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: dragoman-operator
  namespace: dragoman-operator
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: dragoman-operator
subjects:
  - kind: ServiceAccount
    name: dragoman-operator
    namespace: dragoman-operator
