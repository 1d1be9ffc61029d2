# The DeviceClass for claims: any device of profile ports.
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: ports.example.com
spec:
  selectors:
    - cel:
        expression: device.driver == 'ports.example.com'
