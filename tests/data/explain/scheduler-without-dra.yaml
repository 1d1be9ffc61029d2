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
metadata: {name: a-gpu.example.com, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  driver: gpu.example.com
  nodeName: a
  pool: {name: a, generation: 1, resourceSliceCount: 1}
  devices:
  - {name: gpu-0}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: gpu, namespace: team}
spec:
  devices:
    requests:
    - name: gpu
      exactly: {deviceClassName: gpu.example.com}
---
apiVersion: v1
kind: Pod
metadata: {name: p, namespace: team, uid: 3709ea1f-7e9e-5764-b8d3-b3ad428bbd77, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  containers:
  - {name: main, image: 'example.com/app:1'}
  nodeName: a
  schedulerName: batch-scheduler
  resourceClaims:
  - {name: gpu, resourceClaimName: gpu}
status:
  phase: Pending
  conditions:
  - {type: PodScheduled, status: 'True'}
---
apiVersion: v1
kind: Event
metadata: {name: p.scheduled, namespace: team}
involvedObject: {kind: Pod, name: p, namespace: team, uid: 3709ea1f-7e9e-5764-b8d3-b3ad428bbd77}
reason: Scheduled
message: Successfully assigned team/p to a
type: Warning
firstTimestamp: '2026-01-01T00:00:00Z'
lastTimestamp: '2026-01-01T00:10:00Z'
---
apiVersion: v1
kind: Event
metadata: {name: p.failedpreparedynamicresources, namespace: team}
involvedObject: {kind: Pod, name: p, namespace: team, uid: 3709ea1f-7e9e-5764-b8d3-b3ad428bbd77}
reason: FailedPrepareDynamicResources
message: 'Failed to prepare dynamic resources: pod p is not allowed to use ResourceClaim gpu'
type: Warning
firstTimestamp: '2026-01-01T00:00:00Z'
lastTimestamp: '2026-01-01T00:10:00Z'
