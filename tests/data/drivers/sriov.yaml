# k8snetworkplumbingwg/dra-driver-sriov at 2ebb316. It publishes the virtual functions of a NIC
# with two ports, and not the ports.
driver: sriovnetwork.k8snetworkplumbingwg.io
idle:
  - name: 0000-16-01-0
    attributes:
      resource.kubernetes.io/pciBusID: '0000:16:01.0'
      sriovnetwork.k8snetworkplumbingwg.io/pciAddress: '0000:16:01.0'
      sriovnetwork.k8snetworkplumbingwg.io/pfPciAddress: '0000:16:00.0'
      sriovnetwork.k8snetworkplumbingwg.io/vfID: 0
      k8s.cni.cncf.io/deviceID: '0000:16:01.0'
  - name: 0000-16-01-1
    attributes:
      resource.kubernetes.io/pciBusID: '0000:16:01.1'
      sriovnetwork.k8snetworkplumbingwg.io/pciAddress: '0000:16:01.1'
      sriovnetwork.k8snetworkplumbingwg.io/pfPciAddress: '0000:16:00.0'
      sriovnetwork.k8snetworkplumbingwg.io/vfID: 1
      k8s.cni.cncf.io/deviceID: '0000:16:01.1'
  - name: 0000-16-11-0
    attributes:
      resource.kubernetes.io/pciBusID: '0000:16:11.0'
      sriovnetwork.k8snetworkplumbingwg.io/pciAddress: '0000:16:11.0'
      sriovnetwork.k8snetworkplumbingwg.io/pfPciAddress: '0000:16:00.1'
      sriovnetwork.k8snetworkplumbingwg.io/vfID: 0
      k8s.cni.cncf.io/deviceID: '0000:16:11.0'
pods:
  first: {device: 0000-16-01-0, networkData: {interfaceName: net1}}
  second: {device: 0000-16-11-0, networkData: {interfaceName: net1}}
inUse: {}
failed:
  0000-16-01-0: null
  0000-16-01-1: null
