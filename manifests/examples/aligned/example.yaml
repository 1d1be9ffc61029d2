apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: close
spec:
  devices:
    requests:
      - name: gpu
        exactly:
          deviceClassName: gpu.example.com
          selectors:
            - cel: {expression: "device.attributes['gpu.example.com'].index == 5"}
      - name: nic
        exactly:
          deviceClassName: net.example.com
      - name: cpus
        exactly:
          deviceClassName: cpu.example.com
    constraints:
      - matchAttribute: resource.kubernetes.io/numaNode
      - matchAttribute: resource.kubernetes.io/pcieRoot
---
apiVersion: v1
kind: Pod
metadata:
  name: aligned
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: close}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '_[0-9]=' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
