# The first values of the release dragoman in the cluster of cluster.yaml. Those of the other releases are in drivers/.
driver:
  profile: gpu
  # For the examples on topology.
  options: {numa: 2}
  # A simulated fault and its end show at once.
  extraArgs: [--health-interval=1, --health-recovery=1]
  # However slowly a new driver starts, the kubelet does not delete the slices meanwhile.
  maxSurge: 100%
operator:
  # cluster.yaml turns the device taint eviction controller off.
  mode: evict
  repair: {enabled: true}
  attachers:
    fabric.example.com:
      name: delay
      options: {seconds: "5"}
