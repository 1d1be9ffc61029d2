apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: apart
spec:
  devices:
    requests:
      - name: gpus
        exactly:
          deviceClassName: gpu.example.com
          count: 2
    constraints:
      - distinctAttribute: resource.kubernetes.io/numaNode
---
apiVersion: v1
kind: Pod
metadata:
  name: spread
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: apart}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
