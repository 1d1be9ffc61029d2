apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: costly
spec:
  devices:
    requests:
      - name: gpu
        exactly:
          deviceClassName: overhead.example.com
---
apiVersion: v1
kind: Pod
metadata:
  name: costly
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: costly}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_' | sort; sleep 1000000"]
      resources:
        limits: {cpu: 50m, memory: 32Mi}
        claims: [{name: devices}]
