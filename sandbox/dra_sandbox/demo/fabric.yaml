apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: fabric.example.com
spec:
  selectors:
    - cel:
        expression: device.driver == 'fabric.example.com'
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata:
  name: one-fabric-device
spec:
  spec:
    devices:
      requests:
        - name: dev
          exactly:
            deviceClassName: fabric.example.com
---
apiVersion: v1
kind: Pod
metadata:
  name: remote
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - name: dev
      resourceClaimTemplateName: one-fabric-device
  containers:
    - name: main
      image: busybox:1.37
      command: [sh, -c, "env | grep _DEVICE_; sleep infinity"]
      resources:
        claims:
          - name: dev
