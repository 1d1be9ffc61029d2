apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: best-possible
spec:
  devices:
    requests:
      - name: gpu
        firstAvailable:
          - name: one-huge
            deviceClassName: gpu.example.com
            selectors:
              - cel: {expression: "device.capacity['gpu.example.com'].memory.isGreaterThan(quantity('1Ti'))"}
          - name: two-ordinary
            deviceClassName: gpu.example.com
            count: 2
---
apiVersion: v1
kind: Pod
metadata:
  name: flexible
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: best-possible}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
