# nvidia-alerts-paused for a GPU Operator that also installs the kernel driver. Never tried on real hardware.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../nvidia-alerts-paused
components:
  - ../components/monitor-claims
  - ../components/driver-container
