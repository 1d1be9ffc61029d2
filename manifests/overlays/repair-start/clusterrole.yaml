apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dra-repair-start
rules:
  # To ask for the repair, and to follow it.
  - apiGroups: [dragoman.internal]
    resources: [devicerepairs]
    verbs: [create, get, list]
  # To find the card and its policy.
  - apiGroups: [dragoman.internal]
    resources: [devicerepairpolicies]
    verbs: [get, list]
  # To see what holds up a repair's drain.
  - apiGroups: [dragoman.internal]
    resources: [devicemaintenances]
    verbs: [get]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list]
  - apiGroups: [resource.k8s.io]
    resources: [deviceclasses, devicetaintrules, resourceclaims, resourceslices]
    verbs: [list]
  # To name the pods that the repair stops. Without this, a card in use needs --yes.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  # To tell whether an eviction would fail a Job.
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get]
