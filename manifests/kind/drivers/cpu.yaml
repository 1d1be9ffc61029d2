# Simulated CPUs, as the capacity of two NUMA nodes.
driver:
  profile: cpu
  options: {topology: 2x4, multiplier: 100m, pcie: "yes"}
  # It does not run on the control plane, where pods do not run either.
  tolerations: [{operator: Exists, effect: NoExecute}]
operator: {enabled: false}
