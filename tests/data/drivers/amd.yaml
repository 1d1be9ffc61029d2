# ROCm/k8s-gpu-dra-driver at f24346e, with automatic partitions and VFIOPassthrough.
# Two GPUs show two of their layouts each. The third, at 0000:85:00.0, is published only through
# its two virtual functions.
driver: gpu.amd.com
counterSets:
  - {name: gpu-0-mutex, counters: &mode {partition-mode: {value: '1'}}}
  - {name: gpu-1-mutex, counters: *mode}
idle:
  - name: gpu-0-spx-nps1
    attributes: {type: amdgpu, productName: Fast_192GB, pciAddr: '0000:19:00.0', resource.kubernetes.io/pciBusID: '0000:19:00.0'}
    capacity: &one {partitions: {value: '1'}, memory: {value: 192Gi}}
    consumesCounters: &first [{counterSet: gpu-0-mutex, counters: *mode}]
  - name: gpu-0-cpx-nps4
    attributes: {type: amdgpu-partition, productName: Fast_192GB, pciAddr: '0000:19:00.0', resource.kubernetes.io/pciBusID: '0000:19:00.0'}
    allowMultipleAllocations: true
    capacity: &eight
      partitions: {value: '8', requestPolicy: {default: '1', validValues: ['1']}}
      memory: {value: 192Gi, requestPolicy: {default: 24Gi, validValues: [24Gi]}}
    consumesCounters: *first
  - name: gpu-1-spx-nps1
    attributes: {type: amdgpu, productName: Fast_192GB, pciAddr: '0000:2c:00.0', resource.kubernetes.io/pciBusID: '0000:2c:00.0'}
    capacity: *one
    consumesCounters: &second [{counterSet: gpu-1-mutex, counters: *mode}]
  - name: gpu-1-cpx-nps4
    attributes: {type: amdgpu-partition, productName: Fast_192GB, pciAddr: '0000:2c:00.0', resource.kubernetes.io/pciBusID: '0000:2c:00.0'}
    allowMultipleAllocations: true
    capacity: *eight
    consumesCounters: *second
  - name: gpu-vfio-0
    attributes: {type: vfio, isVF: true, iommuGroup: '70', pciAddr: '0000:85:02.0', resource.kubernetes.io/pciBusID: '0000:85:02.0'}
  - name: gpu-vfio-1
    attributes: {type: vfio, isVF: true, iommuGroup: '71', pciAddr: '0000:85:02.1', resource.kubernetes.io/pciBusID: '0000:85:02.1'}
pods:
  eighth: {device: gpu-0-cpx-nps4, shareID: 00000000-0000-4000-8000-000000000001, consumedCapacity: {partitions: '1', memory: 24Gi}}
  machine: {device: gpu-vfio-0}
  other-machine: {device: gpu-vfio-1}
# The first partition in use fixes the memory layout of the whole node.
inUse:
  gpu-0-spx-nps1: &conflict {taints: [{key: gpu.amd.com/memory-partition-conflict, value: nps4, effect: NoExecute}]}
  gpu-1-spx-nps1: *conflict
# The driver has no taint for a fault. After a restart, it lacks the device.
failed:
  gpu-vfio-1: null
