apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: small
spec:
  devices:
    requests:
      - name: gpu
        exactly:
          deviceClassName: gpu.example.com
          capacity:
            requests: {memory: 1500Mi, compute: "10"}
---
apiVersion: v1
kind: Pod
metadata:
  name: small
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: small}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_._' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: large
spec:
  devices:
    requests:
      - name: gpu
        exactly:
          deviceClassName: gpu.example.com
          capacity:
            requests: {memory: 60Gi, compute: "90"}
---
apiVersion: v1
kind: Pod
metadata:
  name: large
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: large}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_._' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
