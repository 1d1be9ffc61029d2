# sriovnetwork.k8snetworkplumbingwg.io (k8snetworkplumbingwg/dra-driver-sriov): virtual functions of two
# ports, on a node that also has GPUs of nvidia.yaml.
kind: List
apiVersion: v1
items:
- apiVersion: resource.k8s.io/v1
  kind: DeviceClass
  metadata: {name: sriovnetwork.k8snetworkplumbingwg.io}
  spec: {selectors: [{cel: {expression: "device.driver == 'sriovnetwork.k8snetworkplumbingwg.io'"}}]}
- apiVersion: v1
  kind: Node
  metadata: {name: a100, labels: {nvidia.com/gpu.product: NVIDIA-A100-PCIE-40GB}}
  status: {allocatable: {cpu: "64", memory: 512Gi, pods: "110"}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  metadata: {name: a100-sriovnetwork}
  spec:
    driver: sriovnetwork.k8snetworkplumbingwg.io
    nodeName: a100
    pool: {name: a100, generation: 1, resourceSliceCount: 1}
    devices:
    - name: 0000-16-01-0
      attributes: &vf
        sriovnetwork.k8snetworkplumbingwg.io/vendor: {string: "8086"}
        sriovnetwork.k8snetworkplumbingwg.io/deviceID: {string: "1889"}
        sriovnetwork.k8snetworkplumbingwg.io/pfDeviceID: {string: "1592"}
        sriovnetwork.k8snetworkplumbingwg.io/pciAddress: {string: "0000:16:01.0"}
        sriovnetwork.k8snetworkplumbingwg.io/pfPciAddress: {string: "0000:16:00.0"}
        sriovnetwork.k8snetworkplumbingwg.io/PFName: {string: ens1f0}
        sriovnetwork.k8snetworkplumbingwg.io/EswitchMode: {string: legacy}
        sriovnetwork.k8snetworkplumbingwg.io/vfID: {int: 0}
        sriovnetwork.k8snetworkplumbingwg.io/linkType: {string: ethernet}
        sriovnetwork.k8snetworkplumbingwg.io/rdmaCapable: {bool: false}
        k8s.cni.cncf.io/deviceID: {string: "0000:16:01.0"}
        dra.net/numaNode: {int: 0}
        resource.kubernetes.io/pciBusID: {string: "0000:16:01.0"}
        resource.kubernetes.io/pcieRoot: {string: "pci0000:15"}
    - name: 0000-16-11-0
      attributes:
        <<: *vf
        sriovnetwork.k8snetworkplumbingwg.io/pciAddress: {string: "0000:16:11.0"}
        sriovnetwork.k8snetworkplumbingwg.io/pfPciAddress: {string: "0000:16:00.1"}
        sriovnetwork.k8snetworkplumbingwg.io/PFName: {string: ens1f1}
        k8s.cni.cncf.io/deviceID: {string: "0000:16:11.0"}
        resource.kubernetes.io/pciBusID: {string: "0000:16:11.0"}
    - name: 0000-16-11-1
      attributes:
        <<: *vf
        sriovnetwork.k8snetworkplumbingwg.io/pciAddress: {string: "0000:16:11.1"}
        sriovnetwork.k8snetworkplumbingwg.io/pfPciAddress: {string: "0000:16:00.1"}
        sriovnetwork.k8snetworkplumbingwg.io/PFName: {string: ens1f1}
        sriovnetwork.k8snetworkplumbingwg.io/vfID: {int: 1}
        k8s.cni.cncf.io/deviceID: {string: "0000:16:11.1"}
        resource.kubernetes.io/pciBusID: {string: "0000:16:11.1"}
