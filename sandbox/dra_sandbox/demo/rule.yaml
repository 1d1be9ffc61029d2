apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata:
  name: overheated-gpu-demo
spec:
  deviceSelector: {driver: gpu.example.com, pool: "$POOL", device: "$DEVICE"}
  taint: {key: example.com/overheated, effect: NoExecute}
