# Add to your values of NVIDIA's chart dra-driver-nvidia-gpu.
featureGates:
  NVMLDeviceHealthCheck: true
kubeletPlugin:
  containers:
    gpus:
      # Up to v0.5.0 the driver would taint a card for these until it restarts. NVIDIA's catalog calls them harmless to it.
      env:
        - name: ADDITIONAL_XIDS_TO_IGNORE
          value: "8,11,13,14,25,31,32,37,38,39,40,41,43,44,60,63,66,67,68,69,70,71,72,75,76,77,80,82,83,84,85,86,88,89,92,93,94,96,97,98,99,100,101,102,103,104,105,106,107,108,121,126,127,128,129,130,131,132,133,134,135,137,139,141,152,153,157,160,161"
