# Add to your values of NVIDIA's chart gpu-operator, with gpuCluster.deployCR.
dcgmExporter:
  enabled: true
  serviceMonitor:
    enabled: true
    interval: 15s
# The default counters miss an Xid that another one follows before the next scrape. Add counters.yaml for that.
