# Asks for a reboot of a node whose cards have the taint gpu-lost (docs/operate/repair-reboots.md). NVIDIA's DRA driver, with its
# feature gate NVMLDeviceHealthCheck, puts it on all cards of the node, so this drains the sound ones too.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: DeviceRepairPolicy, name: nvidia-taints}
    patch: |-
      - op: add
        path: /spec/when/taints/-
        value: {key: gpu.nvidia.com/gpu-lost, effects: [NoSchedule, NoExecute], needs: Reboot}
  # The latch keeps the fault if the driver stops, and its taints go.
  - target: {kind: DeviceRepairPolicy, name: nvidia-alerts}
    patch: |-
      - op: add
        path: /spec/when/taints
        value: [{key: gpu.nvidia.com/gpu-lost, effects: [NoSchedule, NoExecute], needs: Reboot}]
      - {op: add, path: /spec/when/latch, value: true}
