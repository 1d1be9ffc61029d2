apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: strict
spec:
  devices:
    requests:
      - name: gpu
        exactly:
          deviceClassName: gpu.example.com
          selectors:
            - cel: {expression: "device.attributes['gpu.example.com'].index == 0"}
---
apiVersion: v1
kind: Pod
metadata:
  name: strict
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: strict}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: patient
spec:
  devices:
    requests:
      - name: gpu
        exactly:
          deviceClassName: gpu.example.com
          selectors:
            - cel: {expression: "device.attributes['gpu.example.com'].index == 1"}
          tolerations:
            - {key: example.com/overheated, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
---
apiVersion: v1
kind: Pod
metadata:
  name: patient
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: patient}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: tolerant
spec:
  devices:
    requests:
      - name: gpu
        exactly:
          deviceClassName: gpu.example.com
          selectors:
            - cel: {expression: "device.attributes['gpu.example.com'].index == 2"}
          tolerations:
            - {key: example.com/overheated, operator: Exists, effect: NoExecute}
---
apiVersion: v1
kind: Pod
metadata:
  name: tolerant
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: tolerant}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
