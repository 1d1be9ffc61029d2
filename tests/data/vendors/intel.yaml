# gpu.intel.com (intel/intel-resource-drivers-for-kubernetes): one GPU works, one is too hot, and one has
# no kernel driver.
kind: List
apiVersion: v1
items:
- apiVersion: resource.k8s.io/v1
  kind: DeviceClass
  metadata: {name: gpu.intel.com}
  spec: {selectors: [{cel: {expression: 'device.driver == "gpu.intel.com"'}}]}
- apiVersion: v1
  kind: Node
  metadata: {name: flex, labels: {intel.feature.node.kubernetes.io/gpu: "true"}}
  status: {allocatable: {cpu: "64", memory: 512Gi, pods: "110"}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  metadata: {name: flex-gpu.intel.com}
  spec:
    driver: gpu.intel.com
    nodeName: flex
    pool: {name: flex, generation: 1, resourceSliceCount: 1}
    devices:
    - name: 0000-1a-00-0-0x56c0
      attributes: &gpu
        type: {string: gpu}
        model: {string: Flex 170}
        family: {string: Data Center Flex}
        driver: {string: i915}
        sriov: {bool: true}
        pciId: {string: "0x56c0"}
        pciAddress: {string: "0000:1a:00.0"}
        pciRoot: {string: "16"}
        health: {string: Healthy}
        resource.kubernetes.io/pcieRoot: {string: "pci0000:16"}
        resource.kubernetes.io/pciBusID: {string: "0000:1a:00.0"}
      capacity: &16Gi {memory: {value: 16384Mi}, millicores: {value: 1k}}
    - name: 0000-4c-00-0-0x56c0
      attributes:
        <<: *gpu
        pciAddress: {string: "0000:4c:00.0"}
        pciRoot: {string: "48"}
        health: {string: Unhealthy}
        resource.kubernetes.io/pcieRoot: {string: "pci0000:48"}
        resource.kubernetes.io/pciBusID: {string: "0000:4c:00.0"}
      capacity: *16Gi
      taints: [{key: HealthIssues-coretemperature, effect: NoExecute}]
    - name: 0000-9a-00-0-0x0bda
      attributes:
        <<: *gpu
        model: {string: Max 1100}
        family: {string: Data Center Max}
        driver: {string: ""}
        pciId: {string: "0x0bda"}
        pciAddress: {string: "0000:9a:00.0"}
        pciRoot: {string: "97"}
        resource.kubernetes.io/pcieRoot: {string: "pci0000:97"}
        resource.kubernetes.io/pciBusID: {string: "0000:9a:00.0"}
      capacity: {memory: {value: 49152Mi}, millicores: {value: 1k}}
      taints: [{key: UnboundUnmanaged, effect: NoSchedule}]
