apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: uplink
spec:
  devices:
    requests:
      - name: nic
        exactly:
          deviceClassName: net.example.com
          capacity:
            requests: {ingressBandwidth: 10G}
---
apiVersion: v1
kind: Pod
metadata:
  name: receiver
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: uplink}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '_RATE=' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
