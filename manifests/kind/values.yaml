# The values of the chart for the cluster of cluster.yaml.
driver:
  profile: gpu
  # The demo does not wait long for a fault or its end.
  extraArgs: [--health-interval=1, --health-recovery=1]
  # However slowly a new driver starts, the kubelet does not delete the slices meanwhile.
  maxSurge: 100%
operator:
  # cluster.yaml turns the device taint eviction controller off.
  mode: evict
  repair: {enabled: true, namespace: default, createNamespace: false}
  attachers:
    fabric.example.com:
      name: delay
      options: {seconds: "5"}
