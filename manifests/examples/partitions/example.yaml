apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: part-and-whole
spec:
  devices:
    requests:
      - name: part
        exactly:
          deviceClassName: gpu.example.com
          selectors:
            - cel: {expression: "has(device.attributes['gpu.example.com'].partition)"}
      - name: whole
        exactly:
          deviceClassName: gpu.example.com
          selectors:
            - cel: {expression: "has(device.attributes['gpu.example.com'].full)"}
---
apiVersion: v1
kind: Pod
metadata:
  name: mixed
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: part-and-whole}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
