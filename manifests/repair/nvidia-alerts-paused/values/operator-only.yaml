# For dragoman's chart, with any recipe for NVIDIA: repairs do not need our driver. Leave this file out if pods use that driver's
# devices, such as /dev/fuse.
driver:
  enabled: false
