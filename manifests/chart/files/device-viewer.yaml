# For `dra explain` in the hands of tenants (docs/use/explain.md). It reads nothing that belongs to a tenant: not
# Nodes, which list images and volumes, and not DeviceMaintenances, whose status names pods. Nobody is bound to it.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dragoman-device-viewer
rules:
  - apiGroups: [resource.k8s.io]
    resources: [resourceslices, deviceclasses, devicetaintrules]
    verbs: [get, list, watch]
  # What the API server applies to new pods.
  - apiGroups: [node.k8s.io]
    resources: [runtimeclasses]
    verbs: [list]
  - apiGroups: [scheduling.k8s.io]
    resources: [priorityclasses]
    verbs: [list]
