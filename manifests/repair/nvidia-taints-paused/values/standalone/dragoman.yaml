# For dragoman's chart, beside NVIDIA's standalone charts. Compare the names with: kubectl get daemonsets -A
operator:
  repair:
    enabled: true
    # The reset needs the host. Read "Who may start a repair" in docs/reference/permissions.md first.
    podSecurity: privileged
    driverDaemonSets:
      gpu.nvidia.com: dra-driver-nvidia-gpu/dra-driver-nvidia-gpu-kubelet-plugin
    # Add each other DaemonSet that uses NVML or DCGM.
    clientDaemonSets:
      gpu.nvidia.com:
        - monitoring/dcgm-exporter
