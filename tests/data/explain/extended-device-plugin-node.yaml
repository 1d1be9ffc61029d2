apiVersion: v1
kind: Node
metadata:
  name: old
  labels: {kubernetes.io/hostname: old}
spec: {}
status:
  allocatable: {cpu: '64', memory: 256Gi, pods: '110', example.com/gpu: '4'}
  conditions:
  - {type: Ready, status: 'True'}
---
apiVersion: v1
kind: Node
metadata:
  name: new
  labels: {kubernetes.io/hostname: new}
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
  extendedResourceName: example.com/gpu
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: new-gpu.example.com, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  driver: gpu.example.com
  nodeName: new
  pool: {name: new, generation: 1, resourceSliceCount: 1}
  devices:
  - {name: gpu-0}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: held, namespace: team}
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
      - {request: gpu, driver: gpu.example.com, pool: new, device: gpu-0}
    nodeSelector:
      nodeSelectorTerms:
      - matchFields:
        - key: metadata.name
          operator: In
          values: [new]
  reservedFor:
  - {resource: pods, name: other, uid: d0db777f-e58b-5ff4-84ba-af70aae4a2e4}
---
apiVersion: v1
kind: Pod
metadata: {name: other, namespace: team, uid: d0db777f-e58b-5ff4-84ba-af70aae4a2e4, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  containers:
  - {name: main, image: 'example.com/app:1'}
  nodeName: new
  resourceClaims:
  - {name: held, resourceClaimName: held}
status: {phase: Running}
---
apiVersion: v1
kind: Pod
metadata: {name: p, namespace: team, uid: 3709ea1f-7e9e-5764-b8d3-b3ad428bbd77, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  containers:
  - name: main
    image: example.com/app:1
    resources:
      limits: {example.com/gpu: '1'}
status: {phase: Pending}
