# For NVIDIA's DRA driver without health checks, and the DCGM exporter. Load rule.yaml into Prometheus.
# Tried on: a real Prometheus, with stand-ins for the driver and the exporter. Never on real hardware.
apiVersion: dragoman.internal/v1alpha1
kind: DeviceRepairPolicy
metadata:
  name: nvidia-alerts
spec:
  dryRun: true
  devices:
    - driver: gpu.nvidia.com
  when:
    # Needs the operator's --prometheus-url.
    alerts:
      - {name: NvidiaGpuXid}
      - {name: NvidiaGpuXid, matchLabels: {needs: reboot}, needs: Reboot}
      - {name: NvidiaGpuXid, matchLabels: {needs: replacement}, needs: Replacement}
    blind: {alert: NvidiaGpuUnmonitored, after: 2m}
    for: 0s
  repair:
    template: nvidia-reset
    timeout: 5m
    exitCodes: {needsReboot: 75, needsReplacement: 76}
  test: {template: nvidia-test, timeout: 10m, deviceClassName: gpu.nvidia.com}
  retestAfterReboot: true
  # Otherwise one bad card could have its node rebooted again and again.
  repeatedFaults: {count: 3, days: 30}
  # Each share allows at least one card.
  maxUnavailable: 2%
  maxFailed: 5%
