# Simulated network cards.
driver:
  profile: net
  options: {numa: 2}
  allowDeviceStatus: true
  # It does not run on the control plane, where pods do not run either.
  tolerations: [{operator: Exists, effect: NoExecute}]
operator: {enabled: false}
