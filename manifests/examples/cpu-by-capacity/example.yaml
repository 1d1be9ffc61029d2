apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: three-cpus
spec:
  devices:
    requests:
      - name: cpus
        exactly:
          deviceClassName: cpu.example.com
          capacity:
            requests: {cpus: "3"}
---
apiVersion: v1
kind: Pod
metadata:
  name: by-capacity
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: three-cpus}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^DRA_CPU' | sort; sleep 1000000"]
      resources:
        limits: {cpu: 50m, memory: 32Mi}
        claims: [{name: devices}]
