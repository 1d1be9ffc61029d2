# The GPUs that the demo breaks, taints and drains, so that it needs none of yours.
driver:
  profile: gpu
  name: demo.example.com
  options: {count: 8, uuid-seed: demo}
  # The demo does not wait long for a fault or its end.
  extraArgs: [--health-interval=1, --health-recovery=1]
  # However slowly a new driver starts, the kubelet does not delete the slices meanwhile.
  maxSurge: 100%
operator: {enabled: false}
