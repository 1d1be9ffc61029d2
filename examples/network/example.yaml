# Two pods on one node, each with an interface. The chart makes the DeviceClass.
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata:
  name: port
spec:
  spec:
    devices:
      requests:
        - name: port
          exactly: {deviceClassName: network.example.com}
---
apiVersion: v1
kind: Pod
metadata:
  name: network-a
  labels: {app: network-a}
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: port, resourceClaimTemplateName: port}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "ip -4 -o address | grep dra; sleep 1000000"]
      resources:
        claims: [{name: port}]
---
apiVersion: v1
kind: Pod
metadata:
  name: network-b
spec:
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: network-a}}}
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: port, resourceClaimTemplateName: port}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "ip -4 -o address | grep dra; sleep 1000000"]
      resources:
        claims: [{name: port}]
