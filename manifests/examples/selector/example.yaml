apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: two-late-gpus
spec:
  devices:
    requests:
      - name: gpus
        exactly:
          deviceClassName: gpu.example.com
          count: 2
          selectors:
            - cel:
                # Without has() a device without this attribute would make scheduling fail.
                expression: >-
                  has(device.attributes['gpu.example.com'].index) &&
                  device.attributes['gpu.example.com'].index >= 6
---
apiVersion: v1
kind: Pod
metadata:
  name: picky
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - name: gpus
      resourceClaimName: two-late-gpus
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep ^GPU_DEVICE_ | sort; sleep 1000000"]
      resources:
        claims:
          - name: gpus
