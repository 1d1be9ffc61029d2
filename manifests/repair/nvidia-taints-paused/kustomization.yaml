# nvidia-taints with a pause of the GPU's clients. It needs the values in the folder values. Never tried on real hardware.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../nvidia-taints
components:
  - ../components/pause
  # With the GPU Operator:
  # - ../components/monitor-claims
  # If that also installs the kernel driver:
  # - ../components/driver-container
  # On GKE:
  # - ../components/gke
