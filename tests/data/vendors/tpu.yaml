# tpu.google.com (kubernetes-sigs/dra-driver-google-tpu): the four chips of a node. They have no capacity.
kind: List
apiVersion: v1
items:
- apiVersion: resource.k8s.io/v1
  kind: DeviceClass
  metadata: {name: tpu.google.com}
  spec: {selectors: [{cel: {expression: 'device.driver == "tpu.google.com"'}}]}
- apiVersion: v1
  kind: Node
  metadata:
    name: v6e
    labels: {cloud.google.com/gke-tpu-accelerator: tpu-v6e-slice, cloud.google.com/gke-tpu-topology: 2x2}
  status: {allocatable: {cpu: "64", memory: 512Gi, pods: "110"}}
- apiVersion: resource.k8s.io/v1
  kind: ResourceSlice
  metadata: {name: v6e-tpu.google.com}
  spec:
    driver: tpu.google.com
    nodeName: v6e
    pool: {name: v6e, generation: 1, resourceSliceCount: 1}
    devices:
    - name: "0"
      attributes: &chip
        index: {int: 0}
        uuid: {string: tpu-25541d5c-7c31-8412-d7cb-c8ebff2fa5c9}
        tpuGen: {string: v6e}
        brand: {string: Google}
        accelerator: {string: tpu-v6e-slice}
        chipCount: {int: 4}
        topology: {string: 2x2}
    - {name: "1", attributes: {<<: *chip, index: {int: 1}}}
    - {name: "2", attributes: {<<: *chip, index: {int: 2}}}
    - {name: "3", attributes: {<<: *chip, index: {int: 3}}}
