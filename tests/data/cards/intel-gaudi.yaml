# Made up from facts in the vendor's source; not published by a running driver.
# Trimmed to four devices of each card, and to the fields that can tie them together.
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: intel-gaudi}
spec:
  driver: gaudi.intel.com
  nodeName: node-1
  pool: {name: node-1, generation: 1, resourceSliceCount: 1}
  devices:
    - {name: 0000-a0-00-0-0x1020, attributes: {serial: {string: AN000a0}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}}
    - {name: 0000-b0-00-0-0x1020, attributes: {serial: {string: AN000b0}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}}
