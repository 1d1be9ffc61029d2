apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: cpu.example.com
spec:
  selectors:
    - cel:
        expression: device.driver == 'cpu.example.com'
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata:
  name: three-cpus
spec:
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
  name: compute
spec:
  terminationGracePeriodSeconds: 1
  resourceClaims:
    - name: cpus
      resourceClaimTemplateName: three-cpus
  containers:
    - name: main
      image: busybox:1.37
      command: [sleep, infinity]
      resources:
        requests: {cpu: 10m}
        claims:
          - name: cpus
