# docs/start/install.md in the repository explains how to install.

image:
  # One image has the driver and the operator. The nodes must be able to pull it.
  repository: localhost/dragoman
  # In quotes, since YAML reads 1.10 as the number 1.1. Empty: the appVersion of the chart; for localhost/dragoman
  # it is dev, which `make image` builds.
  tag: ""
  # sha256:…; takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
# For example [{name: registry-credentials}].
imagePullSecrets: []

# k0s, k3s, rke2, microk8s, talos, gke or openshift: sets the paths on the nodes, and for OpenShift the SCC and the UIDs.
distribution: ""

# The devices that profile host offers (docs/use/host-devices.md). Each set gets the DeviceClass host-NAME, with the
# extended resource devic.es/NAME or its resourceName. For these four, {} is the built-in definition, and any other
# replaces it. `enabled: false` turns a set off. So does null, but not in the values of a parent chart or of a GitOps
# resource, where Helm or kubectl can drop it before this chart sees it.
sets:
  fuse: {}
  tun: {}
  kvm: {}
  render: {}
  # zigbee:
  #   usb: [{vendor: "10c4", product: "ea60"}]
  #   give: [tty]
  #   alias: /dev/zigbee
# More sets, as in the configuration file of generic-device-plugin.
devices: []
# A second domain for the extended resources, such as squat.ai.
domain: ""

driver:
  enabled: true
  # host; gpu or net (simulated); cpu (counts the node's CPUs, pins none); or the profile of a vendor's image.
  profile: host
  # The name of the DRA driver. Empty: that of the built-in profile.
  name: ""
  # Empty: the entry point of the image.
  command: []
  # Options of the profile, such as {count: 4}. Quote text that YAML reads as another value: "1.10", "0660", "on".
  options: {}
  # Other settings (docs/reference/driver-settings.md), such as [--log-level=debug].
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  # Containers that run before the driver, as in a pod. One without `image` gets the driver's image, but not its
  # securityContext. They can mount extraVolumes, and the driver's folder as the volume `plugin`.
  initContainers: []
  # The same for containers that run beside the driver.
  extraContainers: []
  # More rules for the driver's ClusterRole, such as [{apiGroups: [acme.com], resources: [cards], verbs: [get]}].
  extraRules: []
  # The driver sees the node's network interfaces. Its port is then one of the node, so maxSurge must be 0.
  hostNetwork: false
  # The driver sees the node's processes.
  hostPID: false
  # The port of probes and metrics. With hostNetwork, choose one that nothing else on the nodes has.
  port: 8080
  # Of the driver's folder: None, HostToContainer, or Bidirectional. Pods get what the driver mounts there only with
  # Bidirectional, which needs `privileged: true`.
  mountPropagation: None
  # Paths on the nodes. Empty: those of the distribution.
  # The kubelet's --root-dir.
  kubeletRoot: ""
  # A folder from which the container runtime reads CDI specs. The driver writes to it.
  cdiDir: ""
  # Profile host: the folder with other vendors' CDI specs, or `none`.
  vendorSpecsDir: ""
  # A driver publishes no new pool until a kubelet has registered it, and after so many seconds it withdraws the
  # unused devices of an earlier instance. 0: it publishes without a kubelet.
  registrationTimeout: 60
  # Other profiles than host: a DeviceClass with the name of the driver, for all its devices.
  deviceClass:
    create: true
    # For example example.com/widget.
    extendedResourceName: ""
  # Lets the driver set binding conditions of claims on its node (docs/build/binding.md).
  allowConditions: false
  # Lets the driver write data about prepared devices into the status of claims on its node (docs/build/claims.md).
  allowDeviceStatus: false
  # Lets the driver publish pools that are not named after its node. It can then evict the pods of other nodes.
  allowOtherPoolNames: false
  resources:
    requests: {cpu: 20m, memory: 100Mi}
    limits: {memory: 300Mi}
  # Pods with claims stay Terminating without their driver, so it must be evicted last.
  priorityClassName: system-node-critical
  tolerations:
    - operator: Exists
  nodeSelector:
    kubernetes.io/os: linux
  affinity: {}
  podAnnotations: {}
  podLabels: {}
  # Root owns the sockets and the CDI folder; no capabilities are needed. A vendor's driver can add some, or `privileged: true`.
  securityContext:
    runAsUser: 0
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities: {drop: [ALL]}
    seccompProfile: {type: RuntimeDefault}
    # SELinux keeps other types out of the folders of the kubelet and of CDI. Nodes without SELinux ignore it.
    seLinuxOptions: {type: spc_t}
  # On how many nodes, or which percentage, an upgrade replaces the driver at a time. The old one stops first.
  maxUnavailable: 1
  # If not 0, it counts in place of maxUnavailable, and the new driver starts before the old one stops. On a full node
  # that preempts a pod.
  maxSurge: 0

# One operator serves all DRA drivers of a cluster. Turn it off in every other release.
operator:
  enabled: true
  # One replica leads; the others take over within 20 seconds.
  replicas: 2
  # evict, observe, or auto: evict the pods of tainted devices unless kube-controller-manager does.
  mode: auto
  # Seconds after which an Event tells why a pod gets no devices; 0: never. Lets the operator list Nodes.
  explainPendingAfter: 0
  # Lets the operator delete any pod, ignoring PodDisruptionBudgets: for deadlines of drains, and for --delete-after.
  allowPodDeletion: false
  # DeviceRepairPolicies (docs/operate/repair.md). Lets the operator create pods in this one namespace.
  repair:
    enabled: false
    namespace: dragoman-repair
    # The namespace stays when repair is turned off, and after an uninstall.
    createNamespace: true
    # The Pod Security level of the namespace. A repair that needs the host needs privileged.
    podSecurity: baseline
    # For policies with restartDriver or pauseClients: the DaemonSet of each driver, as NAMESPACE/NAME.
    driverDaemonSets: {}
    #   gpu.nvidia.com: dra-driver-nvidia-gpu/dra-driver-nvidia-gpu-kubelet-plugin
    # For policies with pauseClients: the other DaemonSets that keep the devices of each driver open.
    clientDaemonSets: {}
    #   gpu.nvidia.com: [monitoring/dcgm-exporter]
    # Finished DeviceRepairs stay for so many days, and at most so many of them. null: 90 and 5000.
    history:
      days: null
      limit: null
    # Lets the operator set the Node condition DeviceNeedsReboot (docs/operate/repair-reboots.md).
    reboots:
      enabled: false
      # How many nodes have it at a time. null: 1.
      maxNodes: null
    # For policies with alerts. The files are paths in the operator's pod; see extraVolumes.
    prometheus:
      url: ""
      tokenFile: ""
      caFile: ""
  # Attachers by the name of their driver (docs/build/binding.md). Lets the operator write the status of these drivers' claims.
  attachers: {}
  #   fabric.example.com:
  #     name: fabric
  #     options: {url: "http://fabric-manager.default:8600"}
  # Your own kopf handlers (docs/build/kopf.md): --set-file operator.handlers=my_handlers.py. Lets the operator patch claims.
  handlers: ""
  # More rules for the operator's ClusterRole, such as [{apiGroups: [""], resources: [configmaps], verbs: [create]}].
  extraRules: []
  # Other settings (docs/reference/operator-settings.md), such as [--pods-per-second=5].
  extraArgs: []
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests: {cpu: 50m, memory: 200Mi}
    limits: {memory: 700Mi}
  # The chart creates this class. It has the highest priority below the system's, and preempts no pod. With one that
  # preempts, such as system-cluster-critical, an upgrade on full nodes can cost a pod.
  priorityClassName: dragoman-operator
  tolerations: []
  nodeSelector:
    kubernetes.io/os: linux
  affinity: {}
  podAnnotations: {}
  podLabels: {}

crds:
  # The CRDs of maintenances, policies and repairs, upgraded with the release. null: if the operator is
  # enabled. When they are turned off, `helm upgrade` keeps a CRD that still has objects.
  enabled: null
  # Keep them and their objects after an uninstall. Drained devices then stay out of service.
  keep: false

# GKE creates pods with a system-… priority class only in namespaces that have a ResourceQuota for it. It limits nothing.
resourceQuota:
  enabled: true

monitoring:
  # Scrapes driver and operator. This and the alerts need the Prometheus Operator.
  podMonitor:
    enabled: false
    # The labels by which your Prometheus selects it, such as {release: kube-prometheus-stack}.
    labels: {}
  alerts:
    enabled: false
    labels: {}
  # A ConfigMap for the sidecar of Grafana's chart.
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}

tests:
  # `helm test` starts a pod with a device of this class. Empty: host-fuse, or the class of another profile.
  deviceClass: ""

# For `helm template | kubectl apply`: adds the Namespace, and leaves out the test and the labels of Helm.
standalone: false
# Added to all objects.
commonLabels: {}
# Names of objects begin with the name of the release, and `dragoman` unless it contains that.
nameOverride: ""
fullnameOverride: ""
