# A pod that uses a device of my_driver.py, the driver in dragoman's README.
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: my.example.com
spec:
  selectors:
    - cel:
        expression: device.driver == "my.example.com"
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata:
  name: my-device
spec:
  devices:
    requests:
      - name: device
        exactly:
          deviceClassName: my.example.com
---
apiVersion: v1
kind: Pod
metadata:
  name: my-pod
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - name: device
      resourceClaimName: my-device
  containers:
    - name: app
      image: busybox:1.37
      command: [sh, -c, "env | grep MY_DEVICE; sleep 1d"]
      resources:
        requests:
          cpu: 10m
        claims:
          - name: device
