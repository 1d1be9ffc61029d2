apiVersion: v1
kind: Node
metadata:
  name: a
  labels: {kubernetes.io/hostname: a}
spec: {}
status:
  allocatable: {cpu: '64', memory: 256Gi, pods: '110'}
  conditions:
  - {type: Ready, status: 'True'}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: gpu.example.com}
spec:
  selectors:
  - cel: {expression: device.driver == "gpu.example.com"}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: net}
spec:
  selectors:
  - cel: {expression: device.driver == "net.example.com"}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: a-gpu.example.com, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  driver: gpu.example.com
  nodeName: a
  pool: {name: a, generation: 1, resourceSliceCount: 1}
  devices:
  - name: gpu-0
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}
  - name: gpu-1
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:01'}
  - name: gpu-2
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:02'}
  - name: gpu-3
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:03'}
  - name: gpu-4
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:04'}
  - name: gpu-5
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:05'}
  - name: gpu-6
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:06'}
  - name: gpu-7
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:07'}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: a-net.example.com, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  driver: net.example.com
  nodeName: a
  pool: {name: a, generation: 1, resourceSliceCount: 1}
  devices:
  - name: nic-0
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:00'}
  - name: nic-1
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:01'}
  - name: nic-2
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:02'}
  - name: nic-3
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:09'}
  - name: nic-4
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:04'}
  - name: nic-5
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:05'}
  - name: nic-6
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:06'}
  - name: nic-7
    attributes:
      resource.kubernetes.io/pcieRoot: {string: 'pci0000:07'}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: pairs, namespace: team}
spec:
  devices:
    requests:
    - name: gpu0
      exactly: {deviceClassName: gpu.example.com}
    - name: nic0
      exactly: {deviceClassName: net}
    - name: gpu1
      exactly: {deviceClassName: gpu.example.com}
    - name: nic1
      exactly: {deviceClassName: net}
    - name: gpu2
      exactly: {deviceClassName: gpu.example.com}
    - name: nic2
      exactly: {deviceClassName: net}
    - name: gpu3
      exactly: {deviceClassName: gpu.example.com}
    - name: nic3
      exactly: {deviceClassName: net}
    - name: gpu4
      exactly: {deviceClassName: gpu.example.com}
    - name: nic4
      exactly: {deviceClassName: net}
    - name: gpu5
      exactly: {deviceClassName: gpu.example.com}
    - name: nic5
      exactly: {deviceClassName: net}
    - name: gpu6
      exactly: {deviceClassName: gpu.example.com}
    - name: nic6
      exactly: {deviceClassName: net}
    - name: gpu7
      exactly: {deviceClassName: gpu.example.com}
    - name: nic7
      exactly: {deviceClassName: net}
    constraints:
    - matchAttribute: resource.kubernetes.io/pcieRoot
      requests: [gpu0, nic0]
    - matchAttribute: resource.kubernetes.io/pcieRoot
      requests: [gpu1, nic1]
    - matchAttribute: resource.kubernetes.io/pcieRoot
      requests: [gpu2, nic2]
    - matchAttribute: resource.kubernetes.io/pcieRoot
      requests: [gpu3, nic3]
    - matchAttribute: resource.kubernetes.io/pcieRoot
      requests: [gpu4, nic4]
    - matchAttribute: resource.kubernetes.io/pcieRoot
      requests: [gpu5, nic5]
    - matchAttribute: resource.kubernetes.io/pcieRoot
      requests: [gpu6, nic6]
    - matchAttribute: resource.kubernetes.io/pcieRoot
      requests: [gpu7, nic7]
---
apiVersion: v1
kind: Pod
metadata: {name: p, namespace: team, uid: 3709ea1f-7e9e-5764-b8d3-b3ad428bbd77, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  containers:
  - {name: main, image: 'example.com/app:1'}
  resourceClaims:
  - {name: pairs, resourceClaimName: pairs}
status: {phase: Pending}
