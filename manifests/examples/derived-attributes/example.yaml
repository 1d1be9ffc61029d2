apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: derived
spec:
  devices:
    requests:
      - name: gpu
        exactly:
          deviceClassName: gpu.example.com
          selectors:
            - cel: {expression: "device.attributes['gpu.example.com'].index == 5"}
          derivedAttributes:
            - name: derived/numa
              expression: "'numa' + string(device.attributes['resource.kubernetes.io'].numaNode)"
      - name: nic
        exactly:
          deviceClassName: net.example.com
          derivedAttributes:
            - name: derived/numa
              expression: "device.attributes['net.example.com'].slot.split('/')[0]"
    constraints:
      - matchAttribute: derived/numa
---
apiVersion: v1
kind: Pod
metadata:
  name: derived
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: derived}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '_DEVICE_[0-9]=' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
