apiVersion: v1
kind: Namespace
metadata:
  name: gpu-admins
  labels:
    resource.kubernetes.io/admin-access: "true"
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: work
  namespace: gpu-admins
spec:
  devices:
    requests:
      - name: gpu
        exactly:
          deviceClassName: gpu.example.com
---
apiVersion: v1
kind: Pod
metadata:
  name: worker
  namespace: gpu-admins
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: work}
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
  name: watch
  namespace: gpu-admins
spec:
  devices:
    requests:
      - name: gpus
        exactly:
          deviceClassName: gpu.example.com
          adminAccess: true
          allocationMode: All
          selectors:
            - cel: {expression: "device.attributes['gpu.example.com'].index < 2"}
---
apiVersion: v1
kind: Pod
metadata:
  name: monitor
  namespace: gpu-admins
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: watch}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_|ADMIN' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
