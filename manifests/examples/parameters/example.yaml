apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: configured
spec:
  devices:
    requests:
      - name: sliced
        exactly:
          deviceClassName: gpu.example.com
      - name: divided
        exactly:
          deviceClassName: gpu.example.com
    config:
      - requests: [sliced]
        opaque:
          driver: gpu.example.com
          parameters:
            sharing:
              strategy: TimeSlicing
              timeSlicingConfig: {interval: Long}
      - requests: [divided]
        opaque:
          driver: gpu.example.com
          parameters:
            sharing:
              strategy: SpacePartitioning
              spacePartitioningConfig: {partitionCount: 4}
---
apiVersion: v1
kind: Pod
metadata:
  name: configured
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - {name: devices, resourceClaimName: configured}
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep -E '^GPU_DEVICE_._' | sort; sleep 1000000"]
      resources:
        claims: [{name: devices}]
