# Published by NVIDIA's gpu-kubelet-plugin (95932046) on Kubernetes 1.37.2 with mock H100s; trimmed to 2 GPUs.
# The mock has no MIG, so its profiles were made up; names, attributes and counters are the driver's.
# Trimmed to four devices of each card, and to the fields that can tie them together.
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: 00001-gpu.nvidia.com-node-1-w2jbw}
spec:
  driver: gpu.nvidia.com
  nodeName: node-1
  pool: {generation: 2, name: node-1, resourceSliceCount: 3}
  devices:
    - {name: gpu-0, attributes: {resource.kubernetes.io/pciBusID: {string: '0000:1a:00.0'}, type: {string: gpu}, uuid: {string: GPU-01000100-0000-0000-0000-000000000000}}, consumesCounters: [{counterSet: gpu-0-counter-set, counters: {copy-engines: {value: '8'}}}]}
    - {name: gpu-0-mig-1g10gb-19-0, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000000}, resource.kubernetes.io/pciBusID: {string: '0000:1a:00.0'}, type: {string: mig}}, consumesCounters: [{counterSet: gpu-0-counter-set, counters: {copy-engines: {value: '1'}}}]}
    - {name: gpu-0-mig-1g10gb-19-1, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000000}, resource.kubernetes.io/pciBusID: {string: '0000:1a:00.0'}, type: {string: mig}}, consumesCounters: [{counterSet: gpu-0-counter-set, counters: {copy-engines: {value: '1'}}}]}
    - {name: gpu-0-mig-1g10gb-19-2, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000000}, resource.kubernetes.io/pciBusID: {string: '0000:1a:00.0'}, type: {string: mig}}, consumesCounters: [{counterSet: gpu-0-counter-set, counters: {copy-engines: {value: '1'}}}]}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: 00002-gpu.nvidia.com-node-1-jr946}
spec:
  driver: gpu.nvidia.com
  nodeName: node-1
  pool: {generation: 2, name: node-1, resourceSliceCount: 3}
  devices:
    - {name: gpu-1, attributes: {resource.kubernetes.io/pciBusID: {string: '0000:1b:00.0'}, type: {string: gpu}, uuid: {string: GPU-01000100-0000-0000-0000-000000000001}}, consumesCounters: [{counterSet: gpu-1-counter-set, counters: {copy-engines: {value: '8'}}}]}
    - {name: gpu-1-mig-1g10gb-19-0, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000001}, resource.kubernetes.io/pciBusID: {string: '0000:1b:00.0'}, type: {string: mig}}, consumesCounters: [{counterSet: gpu-1-counter-set, counters: {copy-engines: {value: '1'}}}]}
    - {name: gpu-1-mig-1g10gb-19-1, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000001}, resource.kubernetes.io/pciBusID: {string: '0000:1b:00.0'}, type: {string: mig}}, consumesCounters: [{counterSet: gpu-1-counter-set, counters: {copy-engines: {value: '1'}}}]}
    - {name: gpu-1-mig-1g10gb-19-2, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000001}, resource.kubernetes.io/pciBusID: {string: '0000:1b:00.0'}, type: {string: mig}}, consumesCounters: [{counterSet: gpu-1-counter-set, counters: {copy-engines: {value: '1'}}}]}
