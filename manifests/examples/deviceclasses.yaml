# The classes of the examples, for a sandbox. In a cluster, the chart makes them.
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: gpu.example.com
spec:
  selectors:
    - cel: {expression: device.driver == 'gpu.example.com'}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: net.example.com
spec:
  selectors:
    - cel: {expression: device.driver == 'net.example.com'}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: cpu.example.com
spec:
  selectors:
    - cel: {expression: device.driver == 'cpu.example.com'}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: ports.example.com
spec:
  selectors:
    - cel: {expression: device.driver == 'ports.example.com'}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: cores.example.com
spec:
  selectors:
    - cel: {expression: device.driver == 'cores.example.com'}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: fabric.example.com
spec:
  selectors:
    - cel: {expression: device.driver == 'fabric.example.com'}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: overhead.example.com
spec:
  selectors:
    - cel: {expression: device.driver == 'overhead.example.com'}
