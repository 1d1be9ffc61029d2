# gpu.nvidia.com with ConsumableShares: at most four claims share a GPU and its memory. One uses 24Gi.
kind: List
apiVersion: v1
items:
- apiVersion: resource.k8s.io/v1
  kind: DeviceClass
  metadata: {name: gpu.nvidia.com}
  spec:
    extendedResourceName: nvidia.com/gpu
    selectors:
    - cel: {expression: "device.driver == 'gpu.nvidia.com' && device.attributes['gpu.nvidia.com'].type == 'gpu'"}
- apiVersion: v1
  kind: Node
  metadata: {name: shared, labels: {nvidia.com/gpu.product: NVIDIA-A100-PCIE-40GB}}
  status: {allocatable: {cpu: "64", memory: 512Gi, pods: "110"}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  metadata: {name: shared-gpu.nvidia.com}
  spec:
    driver: gpu.nvidia.com
    nodeName: shared
    pool: {name: shared, generation: 1, resourceSliceCount: 1}
    devices:
    - name: gpu-0
      allowMultipleAllocations: true
      attributes:
        type: {string: gpu}
        uuid: {string: GPU-2fa81118-5a5f-aa66-7660-471eed407181}
        productName: {string: NVIDIA A100-PCIE-40GB}
        architecture: {string: Ampere}
        driverVersion: {version: 580.126.20}
      capacity:
        memory:
          value: 40Gi
          requestPolicy: {default: "0", validRange: {min: "0", max: 40Gi, step: 1Mi}}
        shares:
          value: "4"
          requestPolicy: {default: "1", validRange: {min: "1", max: "4", step: "1"}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceClaim
  metadata: {name: inference}
  spec:
    devices:
      requests: [{name: gpu, exactly: {deviceClassName: gpu.nvidia.com, capacity: {requests: {memory: 24Gi}}}}]
  status:
    allocation:
      devices:
        results:
        - request: gpu
          driver: gpu.nvidia.com
          pool: shared
          device: gpu-0
          shareID: 6f1e2b8c-0d4a-4c57-9b3e-a1f2d3c4b5e6
          consumedCapacity: {memory: 24Gi, shares: "1"}
