# For dragoman's chart, beside the GPU Operator. Compare the names with: kubectl get daemonsets -A
operator:
  repair:
    enabled: true
    # The reset needs the host. Read "Who may start a repair" in docs/reference/permissions.md first.
    podSecurity: privileged
    driverDaemonSets:
      gpu.nvidia.com: gpu-operator/nvidia-dra-driver-kubelet-plugin
    # Add each other DaemonSet that uses NVML or DCGM.
    clientDaemonSets:
      gpu.nvidia.com:
        - gpu-operator/nvidia-dcgm-exporter-dra
        # With dcgm.enabled:
        # - gpu-operator/nvidia-dcgm-dra
