# gpu.nvidia.com with DynamicMIG: partitions of a GPU share its counters. Two partitions are in use.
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
- apiVersion: v1
  kind: Node
  metadata: {name: mig, labels: {nvidia.com/mig.capable: "true"}}
  status: {allocatable: {cpu: "64", memory: 512Gi, pods: "110"}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  metadata: {name: mig-counters}
  spec:
    driver: gpu.nvidia.com
    nodeName: mig
    pool: &pool {name: mig, generation: 1, resourceSliceCount: 2}
    sharedCounters:
    - name: gpu-0-counter-set
      counters: &all
        memory: {value: 40192Mi}
        multiprocessors: {value: "98"}
        copy-engines: {value: "7"}
        decoders: {value: "5"}
        encoders: {value: "0"}
        jpeg-engines: {value: "1"}
        ofa-engines: {value: "1"}
        memory-slice-0: &one {value: "1"}
        memory-slice-1: *one
        memory-slice-2: *one
        memory-slice-3: *one
        memory-slice-4: *one
        memory-slice-5: *one
        memory-slice-6: *one
        memory-slice-7: *one
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  metadata: {name: mig-devices}
  spec:
    driver: gpu.nvidia.com
    nodeName: mig
    pool: *pool
    devices:
    - name: gpu-0
      attributes:
        <<: &gpu
          productName: {string: NVIDIA A100-PCIE-40GB}
          brand: {string: Nvidia}
          architecture: {string: Ampere}
          cudaComputeCapability: {version: 8.0.0}
          driverVersion: {version: 580.126.20}
          cudaDriverVersion: {version: 13.0.0}
          resource.kubernetes.io/pciBusID: {string: "0000:65:00.0"}
          resource.kubernetes.io/pcieRoot: {string: "pci0000:64"}
        type: {string: gpu}
        uuid: {string: GPU-2fa81118-5a5f-aa66-7660-471eed407181}
      capacity:
        memory: {value: 40192Mi}
        multiprocessors: {value: "98"}
        copyEngines: {value: "7"}
        decoders: {value: "5"}
        encoders: {value: "0"}
        jpegEngines: {value: "1"}
        ofaEngines: {value: "1"}
      consumesCounters: [{counterSet: gpu-0-counter-set, counters: *all}]
    - name: gpu-0-mig-1g5gb-19-4
      attributes: &1g
        <<: *gpu
        type: {string: mig}
        parentUUID: {string: GPU-2fa81118-5a5f-aa66-7660-471eed407181}
        profile: {string: 1g.5gb}
      capacity: &1g-capacity
        memory: {value: 4864Mi}
        multiprocessors: {value: "14"}
        copyEngines: {value: "1"}
        decoders: {value: "0"}
        encoders: {value: "0"}
        jpegEngines: {value: "0"}
        ofaEngines: {value: "0"}
      consumesCounters:
      - counterSet: gpu-0-counter-set
        counters:
          <<: &1g-counters
            memory: {value: 4864Mi}
            multiprocessors: {value: "14"}
            copy-engines: {value: "1"}
            decoders: {value: "0"}
            encoders: {value: "0"}
            jpeg-engines: {value: "0"}
            ofa-engines: {value: "0"}
          memory-slice-4: *one
    - name: gpu-0-mig-1g5gb-19-5
      attributes: *1g
      capacity: *1g-capacity
      consumesCounters:
      - {counterSet: gpu-0-counter-set, counters: {<<: *1g-counters, memory-slice-5: *one}}
    - name: gpu-0-mig-1g5gb-19-6
      attributes: *1g
      capacity: *1g-capacity
      consumesCounters:
      - {counterSet: gpu-0-counter-set, counters: {<<: *1g-counters, memory-slice-6: *one}}
    - name: gpu-0-mig-3g20gb-9-0
      attributes: &3g {<<: *1g, profile: {string: 3g.20gb}}
      capacity: &3g-capacity
        <<: *1g-capacity
        memory: {value: 19968Mi}
        multiprocessors: {value: "42"}
        copyEngines: {value: "3"}
        decoders: {value: "2"}
      consumesCounters:
      - counterSet: gpu-0-counter-set
        counters:
          <<: &3g-counters
            memory: {value: 19968Mi}
            multiprocessors: {value: "42"}
            copy-engines: {value: "3"}
            decoders: {value: "2"}
            encoders: {value: "0"}
            jpeg-engines: {value: "0"}
            ofa-engines: {value: "0"}
          memory-slice-0: *one
          memory-slice-1: *one
          memory-slice-2: *one
          memory-slice-3: *one
    - name: gpu-0-mig-3g20gb-9-4
      attributes: *3g
      capacity: *3g-capacity
      consumesCounters:
      - counterSet: gpu-0-counter-set
        counters:
          <<: *3g-counters
          memory-slice-4: *one
          memory-slice-5: *one
          memory-slice-6: *one
          memory-slice-7: *one
- apiVersion: resource.k8s.io/v1
  kind: ResourceClaim
  metadata: {name: inference}
  spec: {devices: {requests: [{name: mig, exactly: {deviceClassName: mig.nvidia.com, count: 2}}]}}
  status:
    allocation:
      devices:
        results:
        - {request: mig, driver: gpu.nvidia.com, pool: mig, device: gpu-0-mig-3g20gb-9-0}
        - {request: mig, driver: gpu.nvidia.com, pool: mig, device: gpu-0-mig-1g5gb-19-4}
