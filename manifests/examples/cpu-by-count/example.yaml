apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: two-cpus
spec:
  devices:
    requests:
      - name: cpus
        exactly:
          deviceClassName: cores.example.com
          count: 2
---
apiVersion: v1
kind: Pod
metadata:
  name: by-count
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: two-cpus}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^DRA_CPU' | sort; sleep 1000000"]
      resources:
        limits: {cpu: 50m, memory: 32Mi}
        claims: [{name: devices}]
