# Printed by `dra host classes`. Pods can request a class in a ResourceClaim, or its extended resource in
# the limits of a container.
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: host-fuse
spec:
  extendedResourceName: devic.es/fuse
  selectors:
  - cel:
      expression: device.driver == 'host.dragoman.internal' && device.attributes['host.dragoman.internal'].set == 'fuse'
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: host-tun
spec:
  extendedResourceName: devic.es/tun
  selectors:
  - cel:
      expression: device.driver == 'host.dragoman.internal' && device.attributes['host.dragoman.internal'].set == 'tun'
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: host-kvm
spec:
  extendedResourceName: devic.es/kvm
  selectors:
  - cel:
      expression: device.driver == 'host.dragoman.internal' && device.attributes['host.dragoman.internal'].set == 'kvm'
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata:
  name: host-render
spec:
  extendedResourceName: devic.es/render
  selectors:
  - cel:
      expression: device.driver == 'host.dragoman.internal' && device.attributes['host.dragoman.internal'].set == 'render'
