# A toleration with a time limit also admits new pods to a tainted GPU. This rule keeps them off.
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata:
  name: overheated-keep-off
spec:
  deviceSelector: {driver: gpu.example.com}
  taint: {key: example.com/overheated, effect: NoSchedule}
