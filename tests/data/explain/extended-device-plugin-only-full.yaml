apiVersion: v1
kind: Node
metadata:
  name: a
  labels: {kubernetes.io/hostname: a}
spec: {}
status:
  allocatable: {cpu: '64', memory: 256Gi, pods: '110', example.com/gpu: '1'}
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
apiVersion: v1
kind: Pod
metadata: {name: other, namespace: team, uid: d0db777f-e58b-5ff4-84ba-af70aae4a2e4, creationTimestamp: '2026-01-01T00:00:00Z'}
spec:
  containers:
  - name: main
    image: example.com/app:1
    resources:
      limits: {example.com/gpu: '1'}
  nodeName: a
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
