# Published by NVIDIA's gpu-kubelet-plugin (95932046) on Kubernetes 1.37.2 with mock H100s; trimmed to 2 GPUs.
# The mock has no MIG, so its profiles were made up; names, attributes and counters are the driver's.
# Trimmed to four devices of each card, and to the fields that can tie them together.
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: 00000-gpu.nvidia.com-node-1-sswj9}
spec:
  driver: gpu.nvidia.com
  nodeName: node-1
  pool: {generation: 1, name: node-1, resourceSliceCount: 1}
  devices:
    - {name: gpu-0-mig-1g10gb-19-2, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000000}, resource.kubernetes.io/pciBusID: {string: '0000:1a:00.0'}, type: {string: mig}, uuid: {string: MIG-5e1f0000-0000-5000-8000-000000000003}}}
    - {name: gpu-0-mig-1g10gb-19-3, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000000}, resource.kubernetes.io/pciBusID: {string: '0000:1a:00.0'}, type: {string: mig}, uuid: {string: MIG-5e1f0000-0000-5000-8000-000000000004}}}
    - {name: gpu-0-mig-3g40gb-9-4, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000000}, resource.kubernetes.io/pciBusID: {string: '0000:1a:00.0'}, type: {string: mig}, uuid: {string: MIG-5e1f0000-0000-5000-8000-000000000001}}}
    - {name: gpu-0-mig-2g20gb-14-0, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000000}, resource.kubernetes.io/pciBusID: {string: '0000:1a:00.0'}, type: {string: mig}, uuid: {string: MIG-5e1f0000-0000-5000-8000-000000000002}}}
    - {name: gpu-1-mig-3g40gb-9-4, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000001}, resource.kubernetes.io/pciBusID: {string: '0000:1b:00.0'}, type: {string: mig}, uuid: {string: MIG-5e1f0000-0000-5000-8000-000000000101}}}
    - {name: gpu-1-mig-2g20gb-14-0, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000001}, resource.kubernetes.io/pciBusID: {string: '0000:1b:00.0'}, type: {string: mig}, uuid: {string: MIG-5e1f0000-0000-5000-8000-000000000102}}}
    - {name: gpu-1-mig-1g10gb-19-2, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000001}, resource.kubernetes.io/pciBusID: {string: '0000:1b:00.0'}, type: {string: mig}, uuid: {string: MIG-5e1f0000-0000-5000-8000-000000000103}}}
    - {name: gpu-1-mig-1g10gb-19-3, attributes: {parentUUID: {string: GPU-01000100-0000-0000-0000-000000000001}, resource.kubernetes.io/pciBusID: {string: '0000:1b:00.0'}, type: {string: mig}, uuid: {string: MIG-5e1f0000-0000-5000-8000-000000000104}}}
