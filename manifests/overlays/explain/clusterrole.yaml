# Bind it for the whole cluster: claims in other namespaces use devices, too.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: dra-explain
  labels:
    app.kubernetes.io/part-of: dragoman
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [nodes, events]
    verbs: [list]
  # watch: for `dra devices --watch`.
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims]
    verbs: [get, list, watch]
  - apiGroups: [resource.k8s.io]
    resources: [resourceslices, devicetaintrules]
    verbs: [list, watch]
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaimtemplates, deviceclasses]
    verbs: [list]
  # For `dra explain deployment/NAME` and `dra snapshot`; Kueue's Workloads say why it holds a pod.
  - apiGroups: [apps]
    resources: [deployments, statefulsets, replicasets, daemonsets]
    verbs: [get, list]
  - apiGroups: [batch]
    resources: [jobs, cronjobs]
    verbs: [get, list]
  - apiGroups: [kueue.x-k8s.io]
    resources: [workloads]
    verbs: [list]
  # Which pods of a DaemonSet or StatefulSet an update replaces.
  - apiGroups: [apps]
    resources: [controllerrevisions]
    verbs: [list]
  # To which nodes volumes tie their pods.
  - apiGroups: [""]
    resources: [persistentvolumeclaims, persistentvolumes]
    verbs: [list]
  # What the API server applies to new pods and claims.
  - apiGroups: [""]
    resources: [limitranges, resourcequotas, namespaces, serviceaccounts]
    verbs: [list]
  - apiGroups: [node.k8s.io]
    resources: [runtimeclasses]
    verbs: [list]
  - apiGroups: [scheduling.k8s.io]
    resources: [priorityclasses]
    verbs: [list]
  # For `dra doctor`: the clocks of nodes, and the feature gates of the API server.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list]
  # For `dra doctor`: objects that wait for the operator. get: for `kubectl describe`, as it advises.
  - apiGroups: [dragoman.internal]
    resources: [devicemaintenances, devicerepairpolicies, devicerepairs]
    verbs: [get, list]
  # For `dra repair start --dry-run`.
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list]
  - nonResourceURLs: [/metrics]
    verbs: [get]
