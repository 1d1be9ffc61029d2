apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: attached
spec:
  devices:
    requests:
      - name: gpu
        exactly:
          deviceClassName: fabric.example.com
---
apiVersion: v1
kind: Pod
metadata:
  name: waiting
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: attached}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
