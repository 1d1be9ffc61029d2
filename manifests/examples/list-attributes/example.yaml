apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: linked
spec:
  devices:
    requests:
      - name: first
        exactly:
          deviceClassName: gpu.example.com
          selectors:
            - cel: {expression: "device.attributes['gpu.example.com'].index == 5"}
      - name: second
        exactly:
          deviceClassName: gpu.example.com
    constraints:
      - matchAttribute: gpu.example.com/links
---
apiVersion: v1
kind: Pod
metadata:
  name: linked
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: linked}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
