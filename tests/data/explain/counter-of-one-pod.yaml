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
kind: ResourceSlice
metadata: {name: a-gpu.example.com-counters, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  driver: gpu.example.com
  nodeName: a
  pool: {name: a, generation: 1, resourceSliceCount: 2}
  sharedCounters:
  - name: card
    counters:
      q0: {value: '1'}
      q1: {value: '1'}
      q2: {value: '1'}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: a-gpu.example.com, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  driver: gpu.example.com
  nodeName: a
  pool: {name: a, generation: 1, resourceSliceCount: 2}
  devices:
  - name: half
    attributes:
      size: {int: 2}
    consumesCounters:
    - counterSet: card
      counters:
        q0: {value: '1'}
        q1: {value: '1'}
  - name: q0
    attributes:
      size: {int: 1}
    consumesCounters:
    - counterSet: card
      counters:
        q0: {value: '1'}
  - name: q2
    attributes:
      size: {int: 1}
    consumesCounters:
    - counterSet: card
      counters:
        q2: {value: '1'}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: c1, namespace: team}
spec:
  devices:
    requests:
    - name: gpu
      exactly: {deviceClassName: gpu.example.com}
status:
  allocation:
    allocationTimestamp: '2026-01-01T00:00:00Z'
    devices:
      results:
      - {request: gpu, driver: gpu.example.com, pool: a, device: q0}
    nodeSelector:
      nodeSelectorTerms:
      - matchFields:
        - key: metadata.name
          operator: In
          values: [a]
  reservedFor:
  - {resource: pods, name: first, uid: 73c855f1-b888-5588-adef-f3bb0a4428f7}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: c2, namespace: team}
spec:
  devices:
    requests:
    - name: gpu
      exactly: {deviceClassName: gpu.example.com}
status:
  allocation:
    allocationTimestamp: '2026-01-01T00:00:00Z'
    devices:
      results:
      - {request: gpu, driver: gpu.example.com, pool: a, device: q2}
    nodeSelector:
      nodeSelectorTerms:
      - matchFields:
        - key: metadata.name
          operator: In
          values: [a]
  reservedFor:
  - {resource: pods, name: second, uid: d921752b-ac6b-56f7-b41e-12a2879063fc}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: gpu, namespace: team}
spec:
  devices:
    requests:
    - name: gpu
      exactly:
        deviceClassName: gpu.example.com
        selectors:
        - cel: {expression: 'device.attributes["gpu.example.com"].size == 2'}
---
apiVersion: v1
kind: Pod
metadata: {name: p, namespace: team, uid: 3709ea1f-7e9e-5764-b8d3-b3ad428bbd77, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  containers:
  - {name: main, image: 'example.com/app:1'}
  resourceClaims:
  - {name: gpu, resourceClaimName: gpu}
status: {phase: Pending}
