apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: described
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
  name: curious
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: described}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "grep -m1 -o SIM-100 /var/run/kubernetes.io/dra-device-attributes/resourceclaims/described/gpu/gpu.example.com-metadata.json; sleep 1000000"]
      resources:
        claims: [{name: devices}]
