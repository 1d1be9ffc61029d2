apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata:
  name: overheated
spec:
  deviceSelector: {driver: gpu.example.com}
  taint: {key: example.com/overheated, effect: NoExecute}
