# Add to your values of NVIDIA's chart gpu-operator, with gpuCluster.deployCR.
dcgmExporter:
  enabled: true
  serviceMonitor:
    enabled: true
    interval: 15s
# The default counters are enough for the lists of Xids. To catch more, add these two to your own list in dcgmExporter.config, which
# replaces the default one. The first needs version 4.8.3 of the exporter.
#   DCGM_FI_DEV_GPU_RECOVERY_ACTION, gauge, What the GPU needs to recover.
#   DCGM_EXP_XID_ERRORS_COUNT, gauge, Recent Xids.
# Keep DCGM_FI_DEV_GPU_TEMP, DCGM_FI_DEV_XID_ERRORS and DCGM_FI_DEV_ROW_REMAP_FAILURE in it.
