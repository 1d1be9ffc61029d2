# For NVIDIA's chart dcgm-exporter. Needs version 4.8.3 of the exporter: an older one does not start with this list.
# It replaces the exporter's list of counters. If you have your own, add the first two lines to that instead.
customMetrics: |
  DCGM_FI_DEV_GPU_RECOVERY_ACTION, gauge, What the GPU needs to recover.
  DCGM_EXP_XID_ERRORS_COUNT, gauge, Recent Xids.
  # The exporter's defaults. The rule needs the first three.
  DCGM_FI_DEV_GPU_TEMP, gauge, Degrees Celsius of the GPU.
  DCGM_FI_DEV_XID_ERRORS, gauge, The last Xid.
  DCGM_FI_DEV_ROW_REMAP_FAILURE, gauge, 1 if a row could not be remapped.
  DCGM_FI_DEV_CORRECTABLE_REMAPPED_ROWS, counter, Rows remapped after correctable errors.
  DCGM_FI_DEV_UNCORRECTABLE_REMAPPED_ROWS, counter, Rows remapped after uncorrectable errors.
  DCGM_FI_DEV_MEMORY_TEMP, gauge, Degrees Celsius of the memory.
  DCGM_FI_DEV_SM_CLOCK, gauge, MHz of the multiprocessors.
  DCGM_FI_DEV_MEM_CLOCK, gauge, MHz of the memory.
  DCGM_FI_DEV_POWER_USAGE, gauge, Watts drawn.
  DCGM_FI_DEV_TOTAL_ENERGY_CONSUMPTION, counter, Millijoules used since the boot.
  DCGM_FI_DEV_GPU_UTIL, gauge, Load of the GPU in percent.
  DCGM_FI_DEV_MEM_COPY_UTIL, gauge, Load of the memory in percent.
  DCGM_FI_DEV_ENC_UTIL, gauge, Load of the encoder in percent.
  DCGM_FI_DEV_DEC_UTIL, gauge, Load of the decoder in percent.
  DCGM_FI_DEV_FB_FREE, gauge, MiB of free memory.
  DCGM_FI_DEV_FB_USED, gauge, MiB of used memory.
  DCGM_FI_DEV_FB_RESERVED, gauge, MiB of reserved memory.
  DCGM_FI_DEV_PCIE_REPLAY_COUNTER, counter, Repeated PCIe transfers.
  DCGM_FI_DEV_NVLINK_BANDWIDTH_TOTAL, gauge, Traffic on all NVLink lanes.
  DCGM_FI_DEV_VGPU_LICENSE_STATUS, gauge, State of the vGPU license.
  DCGM_FI_PROF_GR_ENGINE_ACTIVE, gauge, Busy share of the graphics engine.
  DCGM_FI_PROF_PIPE_TENSOR_ACTIVE, gauge, Busy share of the tensor pipe.
  DCGM_FI_PROF_DRAM_ACTIVE, gauge, Busy share of the memory interface.
  DCGM_FI_PROF_PCIE_TX_BYTES, gauge, Bytes sent over PCIe each second.
  DCGM_FI_PROF_PCIE_RX_BYTES, gauge, Bytes received over PCIe each second.
  DCGM_FI_DRIVER_VERSION, label, Version of the kernel driver.
# Replaces the exporter's pods, which do not notice a new list.
podAnnotations:
  dragoman.internal/counters: "1"
