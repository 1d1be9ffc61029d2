apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: large-gpu
spec:
  devices:
    requests:
      - name: gpu
        exactly:
          deviceClassName: gpu.example.com
          selectors:
            - cel:
                expression: device.capacity['gpu.example.com'].memory.isGreaterThan(quantity('100Gi'))
---
apiVersion: v1
kind: Pod
metadata:
  name: picky
spec:
  resourceClaims:
    - name: gpu
      resourceClaimName: large-gpu
  containers:
    - name: main
      image: busybox:1.37
      command: [sleep, infinity]
      resources:
        claims:
          - name: gpu
