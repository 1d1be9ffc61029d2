# Made up from facts in the vendor's source; not published by a running driver.
# Trimmed to four devices of each card, and to the fields that can tie them together.
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: amd-auto}
spec:
  driver: gpu.amd.com
  nodeName: amd-2
  pool: {name: amd-2, generation: 1, resourceSliceCount: 2}
  devices:
    - {name: gpu-0-spx-nps1, attributes: {type: {string: amdgpu}, pciAddr: {string: '0000:19:00.0'}, resource.kubernetes.io/pciBusID: {string: '0000:19:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}, consumesCounters: [{counterSet: gpu-0-mutex, counters: {partition-mode: {value: '1'}}}]}
    - {name: gpu-0-dpx-nps2, attributes: {type: {string: amdgpu-partition}, pciAddr: {string: '0000:19:00.0'}, resource.kubernetes.io/pciBusID: {string: '0000:19:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}, consumesCounters: [{counterSet: gpu-0-mutex, counters: {partition-mode: {value: '1'}}}]}
    - {name: gpu-0-cpx-nps1, attributes: {type: {string: amdgpu-partition}, pciAddr: {string: '0000:19:00.0'}, resource.kubernetes.io/pciBusID: {string: '0000:19:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}, consumesCounters: [{counterSet: gpu-0-mutex, counters: {partition-mode: {value: '1'}}}]}
    - {name: gpu-0-cpx-nps4, attributes: {type: {string: amdgpu-partition}, pciAddr: {string: '0000:19:00.0'}, resource.kubernetes.io/pciBusID: {string: '0000:19:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}, consumesCounters: [{counterSet: gpu-0-mutex, counters: {partition-mode: {value: '1'}}}]}
    - {name: gpu-1-spx-nps1, attributes: {type: {string: amdgpu}, pciAddr: {string: '0000:2c:00.0'}, resource.kubernetes.io/pciBusID: {string: '0000:2c:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}, consumesCounters: [{counterSet: gpu-1-mutex, counters: {partition-mode: {value: '1'}}}]}
    - {name: gpu-1-dpx-nps2, attributes: {type: {string: amdgpu-partition}, pciAddr: {string: '0000:2c:00.0'}, resource.kubernetes.io/pciBusID: {string: '0000:2c:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}, consumesCounters: [{counterSet: gpu-1-mutex, counters: {partition-mode: {value: '1'}}}]}
    - {name: gpu-1-cpx-nps1, attributes: {type: {string: amdgpu-partition}, pciAddr: {string: '0000:2c:00.0'}, resource.kubernetes.io/pciBusID: {string: '0000:2c:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}, consumesCounters: [{counterSet: gpu-1-mutex, counters: {partition-mode: {value: '1'}}}]}
    - {name: gpu-1-cpx-nps4, attributes: {type: {string: amdgpu-partition}, pciAddr: {string: '0000:2c:00.0'}, resource.kubernetes.io/pciBusID: {string: '0000:2c:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}, consumesCounters: [{counterSet: gpu-1-mutex, counters: {partition-mode: {value: '1'}}}]}
