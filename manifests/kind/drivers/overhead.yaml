# Simulated GPUs that take memory of the node. They have a driver of their own, because Kubernetes 1.37 cannot
# bind a pod that requests such a device as an extended resource.
driver:
  profile: gpu
  name: overhead.example.com
  options: {pod-overhead: memory=64Mi, container-overhead: memory=16Mi, uuid-seed: overhead}
  # It does not run on the control plane, where pods do not run either.
  tolerations: [{operator: Exists, effect: NoExecute}]
operator: {enabled: false}
