# dra.cpu (kubernetes-sigs/dra-driver-cpu) in its default mode: a shared device for each NUMA node. Claims
# use 40 CPUs of the first one.
kind: List
apiVersion: v1
items:
- apiVersion: resource.k8s.io/v1
  kind: DeviceClass
  metadata: {name: dra.cpu}
  spec: {selectors: [{cel: {expression: 'device.driver == "dra.cpu"'}}]}
- apiVersion: v1
  kind: Node
  metadata: {name: epyc}
  status: {allocatable: {cpu: "126", memory: 512Gi, pods: "110"}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  metadata: {name: epyc-dra.cpu}
  spec:
    driver: dra.cpu
    nodeName: epyc
    pool: {name: epyc, generation: 1, resourceSliceCount: 1}
    devices:
    - name: cpudevnuma000
      allowMultipleAllocations: true
      attributes: &numa0
        resource.kubernetes.io/numaNode: {int: 0}
        dra.cpu/socketID: {int: 0}
        dra.cpu/smtEnabled: {bool: true}
        dra.cpu/numCPUs: {int: 62}
        dra.net/numaNode: {int: 0}
        dra.cpu/numaNodeID: {int: 0}
      capacity: {dra.cpu/cpu: {value: "62"}}
    - name: cpudevnuma001
      allowMultipleAllocations: true
      attributes:
        <<: *numa0
        resource.kubernetes.io/numaNode: {int: 1}
        dra.cpu/socketID: {int: 1}
        dra.cpu/numCPUs: {int: 64}
        dra.net/numaNode: {int: 1}
        dra.cpu/numaNodeID: {int: 1}
      capacity: {dra.cpu/cpu: {value: "64"}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceClaim
  metadata: {name: database}
  spec:
    devices:
      requests: [{name: cpus, exactly: {deviceClassName: dra.cpu, capacity: {requests: {dra.cpu/cpu: "40"}}}}]
  status:
    allocation:
      devices:
        results:
        - request: cpus
          driver: dra.cpu
          pool: epyc
          device: cpudevnuma000
          shareID: 6f1e2b8c-0d4a-4c57-9b3e-a1f2d3c4b5e6
          consumedCapacity: {dra.cpu/cpu: "40"}
