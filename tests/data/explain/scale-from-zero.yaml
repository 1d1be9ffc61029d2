apiVersion: v1
kind: Node
metadata:
  name: cpu-1
  labels: {kubernetes.io/hostname: cpu-1}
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
  resourceClaims:
  - {name: gpu, resourceClaimName: gpu}
status:
  phase: Pending
  conditions:
  - {type: PodScheduled, status: 'False', reason: Unschedulable, message: '0/1 nodes are available: 1 cannot allocate all claims.'}
---
apiVersion: v1
kind: Event
metadata: {name: p.nottriggerscaleup, namespace: team}
involvedObject: {kind: Pod, name: p, namespace: team, uid: 3709ea1f-7e9e-5764-b8d3-b3ad428bbd77}
reason: NotTriggerScaleUp
message: 'pod didn''t trigger scale-up: 1 cannot allocate all claims'
type: Warning
firstTimestamp: '2026-01-01T00:00:00Z'
lastTimestamp: '2026-01-01T00:10:00Z'
