# Made up from facts in the vendor's source; not published by a running driver.
# Trimmed to four devices of each card, and to the fields that can tie them together.
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: amd-static}
spec:
  driver: gpu.amd.com
  nodeName: amd-1
  pool: {name: amd-1, generation: 1, resourceSliceCount: 1}
  devices:
    - {name: gpu-1-128, attributes: {type: {string: amdgpu-partition}, resource.kubernetes.io/pciBusID: {string: '0000:19:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}}
    - {name: gpu-2-129, attributes: {type: {string: amdgpu-partition}, resource.kubernetes.io/pciBusID: {string: '0000:19:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}}
    - {name: gpu-3-130, attributes: {type: {string: amdgpu-partition}, resource.kubernetes.io/pciBusID: {string: '0000:19:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}}
    - {name: gpu-4-131, attributes: {type: {string: amdgpu-partition}, resource.kubernetes.io/pciBusID: {string: '0000:19:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}}
    - {name: gpu-9-136, attributes: {type: {string: amdgpu-partition}, resource.kubernetes.io/pciBusID: {string: '0000:2c:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}}
    - {name: gpu-10-137, attributes: {type: {string: amdgpu-partition}, resource.kubernetes.io/pciBusID: {string: '0000:2c:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}}
    - {name: gpu-11-138, attributes: {type: {string: amdgpu-partition}, resource.kubernetes.io/pciBusID: {string: '0000:2c:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}}
    - {name: gpu-12-139, attributes: {type: {string: amdgpu-partition}, resource.kubernetes.io/pciBusID: {string: '0000:2c:00.0'}, deviceID: {string: '0x74a1'}, resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}}}
