# gpu.nvidia.com (kubernetes-sigs/dra-driver-nvidia-gpu): full GPUs. On the second node the cluster's
# administrator keeps other pods away, and the driver has seen an XID error on a GPU.
kind: List
apiVersion: v1
items:
- &class
  apiVersion: resource.k8s.io/v1
  kind: DeviceClass
  metadata: {name: gpu.nvidia.com}
  spec:
    extendedResourceName: nvidia.com/gpu
    selectors:
    - cel: {expression: "device.driver == 'gpu.nvidia.com' && device.attributes['gpu.nvidia.com'].type == 'gpu'"}
- <<: *class
  metadata: {name: mig.nvidia.com}
  spec:
    selectors:
    - cel: {expression: "device.driver == 'gpu.nvidia.com' && device.attributes['gpu.nvidia.com'].type == 'mig'"}
- <<: *class
  metadata: {name: vfio.gpu.nvidia.com}
  spec:
    selectors:
    - cel: {expression: "device.driver == 'gpu.nvidia.com' && device.attributes['gpu.nvidia.com'].type == 'vfio'"}
- apiVersion: v1
  kind: Node
  metadata: {name: a100, labels: {nvidia.com/gpu.product: NVIDIA-A100-PCIE-40GB}}
  status: {allocatable: {cpu: "64", memory: 512Gi, pods: "110"}}
- apiVersion: v1
  kind: Node
  metadata: {name: h100, labels: {nvidia.com/gpu.product: NVIDIA-H100-80GB-HBM3}}
  spec: {taints: [{key: nvidia.com/gpu, value: present, effect: NoSchedule}]}
  status: {allocatable: {cpu: "64", memory: 512Gi, pods: "110"}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  metadata: {name: a100-gpu.nvidia.com}
  spec:
    driver: gpu.nvidia.com
    nodeName: a100
    pool: {name: a100, generation: 1, resourceSliceCount: 1}
    devices:
    - name: gpu-0
      attributes: &a100
        type: {string: gpu}
        uuid: {string: GPU-2fa81118-5a5f-aa66-7660-471eed407181}
        productName: {string: NVIDIA A100-PCIE-40GB}
        brand: {string: Nvidia}
        architecture: {string: Ampere}
        cudaComputeCapability: {version: 8.0.0}
        driverVersion: {version: 580.126.20}
        cudaDriverVersion: {version: 13.0.0}
        resource.kubernetes.io/numaNode: {int: 0}
        resource.kubernetes.io/pciBusID: {string: "0000:65:00.0"}
        resource.kubernetes.io/pcieRoot: {string: "pci0000:64"}
      capacity: &40Gi {memory: {value: 40Gi}}
    - name: gpu-1
      attributes:
        <<: *a100
        uuid: {string: GPU-7d0e3b52-0f6c-1a35-9f0e-b6d1c8a5e2f4}
        resource.kubernetes.io/numaNode: {int: 1}
        resource.kubernetes.io/pciBusID: {string: "0000:e3:00.0"}
        resource.kubernetes.io/pcieRoot: {string: "pci0000:e2"}
      capacity: *40Gi
    - name: gpu-2
      attributes:
        <<: *a100
        uuid: {string: GPU-c4a1f9de-83b7-4c02-8e6d-50c2b7f3a918}
        resource.kubernetes.io/numaNode: {int: 1}
        resource.kubernetes.io/pciBusID: {string: "0000:ca:00.0"}
        resource.kubernetes.io/pcieRoot: {string: "pci0000:c9"}
      capacity: *40Gi
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  metadata: {name: h100-gpu.nvidia.com}
  spec:
    driver: gpu.nvidia.com
    nodeName: h100
    pool: {name: h100, generation: 1, resourceSliceCount: 1}
    devices:
    - name: gpu-0
      attributes: &h100
        <<: *a100
        uuid: {string: GPU-91be02f7-5a3d-4d18-b0c6-3f7e21d9a405}
        productName: {string: NVIDIA H100 80GB HBM3}
        architecture: {string: Hopper}
        cudaComputeCapability: {version: 9.0.0}
        addressingMode: {string: HMM}
      capacity: &80Gi {memory: {value: 81559Mi}}
    - name: gpu-1
      attributes:
        <<: *h100
        uuid: {string: GPU-0d5c6e18-b72f-4e9a-a4d3-6c1f08e7b532}
        resource.kubernetes.io/pciBusID: {string: "0000:e3:00.0"}
        resource.kubernetes.io/pcieRoot: {string: "pci0000:e2"}
      capacity: *80Gi
      taints: [{key: gpu.nvidia.com/xid, value: "79", effect: NoSchedule}]
- apiVersion: resource.k8s.io/v1
  kind: ResourceClaim
  metadata: {name: notebook}
  spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu.nvidia.com}}]}}
  status:
    allocation:
      devices: {results: [{request: gpu, driver: gpu.nvidia.com, pool: a100, device: gpu-2}]}
