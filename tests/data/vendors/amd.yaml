# gpu.amd.com (ROCm/k8s-gpu-dra-driver): a node with full GPUs, and one with partitions.
kind: List
apiVersion: v1
items:
- apiVersion: resource.k8s.io/v1
  kind: DeviceClass
  metadata: {name: gpu.amd.com}
  spec: {selectors: [{cel: {expression: "device.driver == 'gpu.amd.com'"}}]}
- apiVersion: v1
  kind: Node
  metadata: {name: mi300x, labels: {amd.com/gpu.family: AI}}
  status: {allocatable: {cpu: "64", memory: 512Gi, pods: "110"}}
- apiVersion: v1
  kind: Node
  metadata: {name: mi300x-cpx, labels: {amd.com/gpu.family: AI}}
  status: {allocatable: {cpu: "64", memory: 512Gi, pods: "110"}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  metadata: {name: mi300x-gpu.amd.com}
  spec:
    driver: gpu.amd.com
    nodeName: mi300x
    pool: {name: mi300x, generation: 1, resourceSliceCount: 1}
    devices:
    - name: gpu-1-128
      attributes: &gpu
        type: {string: amdgpu}
        pciAddr: {string: "0000:05:00.0"}
        cardIndex: {int: 1}
        renderIndex: {int: 128}
        deviceID: {string: "10350467236842587442"}
        family: {string: AI}
        productName: {string: AMD_Instinct_MI300X_OAM}
        driverVersion: {version: 6.12.12}
        driverSrcVersion: {string: 4BA0A1A3B1A5F2C9E7D6F08}
        partitionProfile: {string: spx_nps1}
        resource.kubernetes.io/pcieRoot: {string: "pci0000:00"}
      capacity: &192Gi
        memory: {value: 196592Mi}
        computeUnits: {value: "304"}
        simdUnits: {value: "1216"}
    - name: gpu-9-136
      attributes:
        <<: *gpu
        pciAddr: {string: "0000:26:00.0"}
        cardIndex: {int: 9}
        renderIndex: {int: 136}
        deviceID: {string: "4193461025518231906"}
        resource.kubernetes.io/pcieRoot: {string: "pci0000:20"}
      capacity: *192Gi
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  metadata: {name: mi300x-cpx-gpu.amd.com}
  spec:
    driver: gpu.amd.com
    nodeName: mi300x-cpx
    pool: {name: mi300x-cpx, generation: 1, resourceSliceCount: 1}
    devices:
    - name: gpu-1-128
      attributes: &partition
        type: {string: amdgpu-partition}
        parentPciAddr: {string: "0000:05:00.0"}
        parentDeviceID: {string: "10350467236842587442"}
        cardIndex: {int: 1}
        renderIndex: {int: 128}
        family: {string: AI}
        productName: {string: AMD_Instinct_MI300X_OAM}
        driverVersion: {version: 6.12.12}
        driverSrcVersion: {string: 4BA0A1A3B1A5F2C9E7D6F08}
        partitionProfile: {string: cpx_nps4}
        resource.kubernetes.io/pcieRoot: {string: "pci0000:00"}
      capacity: &24Gi
        memory: {value: 24574Mi}
        computeUnits: {value: "38"}
        simdUnits: {value: "152"}
    - name: gpu-2-129
      attributes: {<<: *partition, cardIndex: {int: 2}, renderIndex: {int: 129}}
      capacity: *24Gi
- apiVersion: resource.k8s.io/v1
  kind: ResourceClaim
  metadata: {name: notebook}
  spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu.amd.com}}]}}
  status:
    allocation:
      devices: {results: [{request: gpu, driver: gpu.amd.com, pool: mi300x, device: gpu-9-136}]}
