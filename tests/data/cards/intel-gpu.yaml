# Made up from facts in the vendor's source; not published by a running driver.
# Trimmed to four devices of each card, and to the fields that can tie them together.
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: intel-gpu}
spec:
  driver: gpu.intel.com
  nodeName: node-1
  pool: {name: node-1, generation: 1, resourceSliceCount: 1}
  devices:
    - {name: 0000-03-00-0-0xe211, attributes: {type: {string: gpu}, pciAddress: {string: '0000:03:00.0'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}, resource.kubernetes.io/pciBusID: {string: '0000:03:00.0'}}}
    - {name: 0000-04-00-0-0xe211, attributes: {type: {string: gpu}, pciAddress: {string: '0000:04:00.0'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}, resource.kubernetes.io/pciBusID: {string: '0000:04:00.0'}}}
