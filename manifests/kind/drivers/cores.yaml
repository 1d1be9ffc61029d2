# Simulated CPUs, each as a device.
driver:
  profile: cpu
  name: cores.example.com
  options: {topology: 2x4, multiplier: 100m, devices: cpu}
  # It does not run on the control plane, where pods do not run either.
  tolerations: [{operator: Exists, effect: NoExecute}]
operator: {enabled: false}
