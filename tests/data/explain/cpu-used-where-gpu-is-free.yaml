apiVersion: v1
kind: Node
metadata:
  name: a
  labels: {kubernetes.io/hostname: a}
spec: {}
status:
  allocatable: {cpu: '8', memory: 256Gi, pods: '110'}
  conditions:
  - {type: Ready, status: 'True'}
---
apiVersion: v1
kind: Node
metadata:
  name: b
  labels: {kubernetes.io/hostname: b}
spec: {}
status:
  allocatable: {cpu: '8', memory: 256Gi, pods: '110'}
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
kind: ResourceSlice
metadata: {name: b-gpu.example.com, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  driver: gpu.example.com
  nodeName: b
  pool: {name: b, generation: 1, resourceSliceCount: 1}
  devices:
  - {name: gpu-0}
---
apiVersion: v1
kind: Pod
metadata: {name: hog, namespace: team, uid: 515cd0c3-e2c7-58c7-9507-e3ca6fdc87ea, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  containers:
  - name: main
    image: example.com/app:1
    resources:
      limits: {cpu: '7'}
  nodeName: a
status: {phase: Running}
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
      - {request: gpu, driver: gpu.example.com, pool: b, device: gpu-0}
    nodeSelector:
      nodeSelectorTerms:
      - matchFields:
        - key: metadata.name
          operator: In
          values: [b]
  reservedFor:
  - {resource: pods, name: other, uid: d0db777f-e58b-5ff4-84ba-af70aae4a2e4}
---
apiVersion: v1
kind: Pod
metadata: {name: other, namespace: team, uid: d0db777f-e58b-5ff4-84ba-af70aae4a2e4, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  containers:
  - {name: main, image: 'example.com/app:1'}
  nodeName: b
  resourceClaims:
  - {name: held, resourceClaimName: held}
status: {phase: Running}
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
  - name: main
    image: example.com/app:1
    resources:
      limits: {cpu: '4'}
  resourceClaims:
  - {name: gpu, resourceClaimName: gpu}
status: {phase: Pending}
