# The sandbox does not run a container's command. The annotations tell it how each pod terminates.
apiVersion: v1
kind: PodTemplate
metadata:
  name: reset-gpu-demo
  namespace: "$NAMESPACE"
template:
  metadata:
    annotations: {sandbox.dragoman.internal/exit-code: "0", sandbox.dragoman.internal/exit-after: "1"}
  spec:
    containers:
      - {name: reset, image: "busybox:1.37", command: [echo, "resetting $(REPAIR_DEVICE)"]}
---
apiVersion: v1
kind: PodTemplate
metadata:
  name: test-gpu-demo
  namespace: "$NAMESPACE"
template:
  metadata:
    annotations: {sandbox.dragoman.internal/exit-code: "0"}
  spec:
    containers:
      - {name: test, image: "busybox:1.37", command: [ls, /run/sim-gpu]}
---
apiVersion: dragoman.internal/v1alpha1
kind: DeviceRepairPolicy
metadata:
  name: gpus-demo
spec:
  devices: [{driver: gpu.example.com}]
  when:
    taints: [{key: gpu.example.com/unhealthy, effects: [NoSchedule, NoExecute]}]
    for: 0s
  repair: {template: reset-gpu-demo}
  test: {template: test-gpu-demo, deviceClassName: gpu.example.com}
