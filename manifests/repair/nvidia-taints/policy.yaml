# For NVIDIA's DRA driver with its feature gate NVMLDeviceHealthCheck.
# Tried on: a stand-in that taints and restarts as that driver does. Never on real hardware.
apiVersion: dragoman.internal/v1alpha1
kind: DeviceRepairPolicy
metadata:
  name: nvidia-taints
spec:
  dryRun: true
  devices:
    - driver: gpu.nvidia.com
  when:
    # By NVIDIA's catalog of Xids. The status counts the cards with other taints, such as gpu-lost.
    taints:
      - key: gpu.nvidia.com/xid
        values: ["46", "48", "62", "64", "74", "95", "109", "110", "119", "120", "136", "140", "143", "154", "155", "156", "158"]
        effects: [NoSchedule, NoExecute]
      - key: gpu.nvidia.com/xid
        values: ["79", "151"]
        effects: [NoSchedule, NoExecute]
        needs: Reboot
    # A later, harmless Xid overwrites the taint.
    latch: true
    for: 0s
  repair:
    template: nvidia-reset
    timeout: 5m
    exitCodes: {needsReboot: 75, needsReplacement: 76}
  # The driver lifts its taints only when it starts. Needs the operator's --driver-daemonset.
  restartDriver: true
  test: {template: nvidia-test, timeout: 10m, deviceClassName: gpu.nvidia.com}
  retestAfterReboot: true
  # Otherwise one bad card could have its node rebooted again and again.
  repeatedFaults: {count: 3, days: 30}
  # Each share allows at least one card.
  maxUnavailable: 2%
  maxFailed: 5%
