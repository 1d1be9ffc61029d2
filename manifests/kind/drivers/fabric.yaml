# Simulated GPUs with a binding condition. Their attacher is in ../values.yaml.
driver:
  profile: gpu
  name: fabric.example.com
  options: {binding-condition: Attached, uuid-seed: fabric}
  # It does not run on the control plane, where pods do not run either.
  tolerations: [{operator: Exists, effect: NoExecute}]
operator: {enabled: false}
