# Pods that cannot run on the devices in vendors/, by file. Each makes one mistake:
#   select, request, requests, constraints   what its claim requests; the class is that of the driver
#   pod            fields of its spec
#   code, says     the first reason that `dra explain` gives, and a part of its text
#   change         the first change that it suggests; without this field there is none
nvidia.yaml:
- mistake: a version compared with text
  select: device.attributes["gpu.nvidia.com"].cudaComputeCapability == "8.0.0"
  code: selector-error
  says: cudaComputeCapability is a version, compare it with semver(…)
  change: with semver("8.0.0") instead of "8.0.0"
- mistake: a newer driver than there is
  select: device.attributes["gpu.nvidia.com"].cudaDriverVersion.isGreaterThan(semver("13.1.0"))
  code: selector
  says: found cudaDriverVersion 13.0.0
  change: with device.attributes["gpu.nvidia.com"].cudaDriverVersion.compareTo(semver("13.0.0")) >= 0
- mistake: a part of the product's name
  select: device.attributes["gpu.nvidia.com"].productName == "A100"
  code: selector
  says: found productName "NVIDIA A100-PCIE-40GB"
  change: with "NVIDIA A100-PCIE-40GB" instead of "A100"
- mistake: the domain of the vendor instead of the driver
  select: device.attributes["nvidia.com"].architecture == "Ampere"
  code: selector-error
  says: did you mean device.attributes["gpu.nvidia.com"].architecture?
  change: with gpu.nvidia.com instead of nvidia.com
- mistake: an attribute without its domain
  select: device.attributes['architecture'].string == "Ampere"
  code: selector-error
  says: did you mean device.attributes["gpu.nvidia.com"].architecture?
  change: with device.attributes["gpu.nvidia.com"].architecture instead of device.attributes["architecture"].string
- mistake: an unknown attribute without its domain
  select: device.attributes['numa_node'].int == 1
  code: selector-error
  says: must be a domain, as in device.attributes["gpu.nvidia.com"].NAME
- mistake: an attribute of other drivers
  select: device.attributes["gpu.nvidia.com"].model == "NVIDIA A100-PCIE-40GB"
  code: selector-error
  says: "no such key: model; the device has: architecture, brand, "
- mistake: an attribute that only some GPUs have
  select: device.attributes["gpu.nvidia.com"].addressingMode == "HMM"
  pod: {tolerations: [{key: nvidia.com/gpu, operator: Exists}]}
  code: selector-error
  says: "no such key: addressingMode; other devices have this field"
  change: with has(device.attributes["gpu.nvidia.com"].addressingMode) && before the selector
- mistake: another letter case
  select: device.attributes["gpu.nvidia.com"].architecture == "ampere"
  code: selector
  says: found architecture "Ampere"
  change: with "Ampere" instead of "ampere"
- mistake: a standard attribute in the domain of the driver
  select: >-
    device.attributes["gpu.nvidia.com"].type == "gpu" && device.attributes["gpu.nvidia.com"].numaNode == 0
  code: selector-error
  says: did you mean device.attributes["resource.kubernetes.io"].numaNode?
  change: with resource.kubernetes.io instead of gpu.nvidia.com
- mistake: a selector for more memory than a GPU has
  select: device.capacity["gpu.nvidia.com"].memory.compareTo(quantity("94Gi")) >= 0
  code: selector
  says: found memory 40Gi
  change: with "40Gi" instead of "94Gi"
- mistake: more memory than a GPU has
  request: {capacity: {requests: {memory: 80Gi}}}
  code: capacity-total
  says: memory 40Gi, requested 80Gi
  change: "with memory: 40Gi"
- mistake: a half of a GPU that is not shared
  select: device.attributes["resource.kubernetes.io"].pciBusID == "0000:ca:00.0"
  request: {capacity: {requests: {memory: 20Gi}}}
  code: in-use
  says: not shared, and in use by claim default/notebook
  change: with "0000:65:00.0" instead of "0000:ca:00.0"
- mistake: more GPUs than a node has left
  request: {count: 4}
  code: too-few-devices
  says: 2 of 5 devices fit, at most 2 on one node
  change: "with count: 2"
- mistake: a GPU that the driver has tainted
  select: device.attributes["gpu.nvidia.com"].architecture == "Hopper"
  request: {count: 2}
  pod: {tolerations: [{key: nvidia.com/gpu, operator: Exists}]}
  code: too-few-devices
  says: untolerated taint gpu.nvidia.com/xid=79:NoSchedule
  change: "with count: 1"
- mistake: a pod that does not tolerate the taint of the GPU's node
  select: device.attributes["gpu.nvidia.com"].architecture == "Hopper"
  code: node
  says: "the pod cannot run there: untolerated taint nvidia.com/gpu:NoSchedule; on h100"
  change: with "Ampere" instead of "Hopper"
- mistake: two GPUs below one PCIe root
  request: {count: 2}
  constraints: [{matchAttribute: resource.kubernetes.io/pcieRoot}]
  code: combination
  says: 'matchAttribute resource.kubernetes.io/pcieRoot needs equal values; devices for main have "pci0000:64", "pci0000:e2"'
  change: "with count: 1"
- mistake: the domain of the extended resource as a class
  request: {deviceClassName: nvidia.com}
  code: class-missing
  says: did you mean mig.nvidia.com or gpu.nvidia.com
  change: "with deviceClassName: gpu.nvidia.com"
- mistake: partitions, although the driver offers none
  request: {deviceClassName: mig.nvidia.com}
  code: no-devices
  says: device.attributes['gpu.nvidia.com'].type == 'mig' is false (found type "gpu")
- mistake: an extended resource, more than a node has left
  pod: {containers: [{name: main, image: example.com/none, resources: {limits: {nvidia.com/gpu: "3"}}}]}
  code: too-few-devices
  says: 2 of 5 devices fit, at most 2 on one node
  change: "with nvidia.com/gpu: 2"
- mistake: a label that no node has
  pod: {nodeSelector: {nvidia.com/gpu.product: A100}}
  code: no-node
  says: "no node has the label nvidia.com/gpu.product: A100; existing values: NVIDIA-A100-PCIE-40GB"
- mistake: alternatives that are both too large
  requests:
  - name: main
    firstAvailable:
    - {name: large, deviceClassName: gpu.nvidia.com, capacity: {requests: {memory: 141Gi}}}
    - {name: small, deviceClassName: gpu.nvidia.com, capacity: {requests: {memory: 48Gi}}}
  code: capacity-total
  says: memory 40Gi, requested 141Gi
  change: "with memory: 40Gi"
nvidia-shares.yaml:
- mistake: more shares than a GPU has
  request: {capacity: {requests: {shares: "8"}}}
  code: capacity-policy
  says: "shares: at most 4 can be requested, requested 8"
  change: "with shares: 3"
- mistake: more memory than other claims leave
  request: {capacity: {requests: {memory: 20Gi}}}
  code: capacity-left
  says: "memory: 16Gi of 40Gi left, requested 20Gi; used by claim default/inference"
  change: "with memory: 16Gi"
mig.yaml:
- mistake: a profile of which all partitions are used
  request: {deviceClassName: mig.nvidia.com}
  select: device.attributes["gpu.nvidia.com"].profile == "3g.20gb"
  code: in-use
  says: in use by claim default/inference
  change: with "1g.5gb" instead of "3g.20gb"
- mistake: a profile of another GPU
  request: {deviceClassName: mig.nvidia.com}
  select: device.attributes["gpu.nvidia.com"].profile == "1g.10gb"
  code: selector
  says: found profile "1g.5gb", profile "3g.20gb"
  change: with "1g.5gb" instead of "1g.10gb"
- mistake: a profile, with the class of full GPUs
  select: device.attributes["gpu.nvidia.com"].profile == "1g.5gb"
  code: selector-error
  says: "no such key: profile; other devices have this field"
  change: "with deviceClassName: mig.nvidia.com"
- mistake: the class as the domain of an attribute
  request: {deviceClassName: mig.nvidia.com}
  select: device.attributes["mig.nvidia.com"].profile == "1g.5gb"
  code: selector-error
  says: did you mean device.attributes["gpu.nvidia.com"].profile?
  change: with gpu.nvidia.com instead of mig.nvidia.com
- mistake: a full GPU of which partitions are in use
  code: counters-left
  says: needs 40192Mi of the shared counter memory, 15Gi left; used by claim default/inference
- mistake: more partitions than are left
  request: {deviceClassName: mig.nvidia.com, count: 3}
  select: device.attributes["gpu.nvidia.com"].profile == "1g.5gb"
  code: too-few-devices
  says: 2 of 5 devices fit, at most 2 on one node
  change: "with count: 2"
- mistake: a constraint with a misspelt attribute
  request: {deviceClassName: mig.nvidia.com, count: 2}
  constraints: [{matchAttribute: gpu.nvidia.com/parentUuid}]
  code: combination
  says: "matchAttribute gpu.nvidia.com/parentUuid needs equal values; devices for main have no such attribute"
  change: with gpu.nvidia.com/parentUUID instead of gpu.nvidia.com/parentUuid
- mistake: more multiprocessors than a free partition has
  request: {deviceClassName: mig.nvidia.com, capacity: {requests: {multiprocessors: "28"}}}
  code: capacity-total
  says: multiprocessors 14, requested 28
  change: "with multiprocessors: 14"
amd.yaml:
- mistake: the type of another vendor's GPUs
  select: device.attributes["gpu.amd.com"].type == "gpu"
  code: selector
  says: found type "amdgpu"
  change: with "amdgpu" instead of "gpu"
- mistake: partitions of one GPU, by an attribute of full GPUs
  request: {count: 2}
  select: device.attributes["gpu.amd.com"].type == "amdgpu-partition"
  constraints: [{matchAttribute: gpu.amd.com/deviceID}]
  code: combination
  says: "matchAttribute gpu.amd.com/deviceID needs equal values; devices for main have no such attribute"
  change: with gpu.amd.com/parentDeviceID instead of gpu.amd.com/deviceID
- mistake: an attribute that partitions do not have
  select: device.attributes["gpu.amd.com"].pciAddr == "0000:05:00.0"
  code: selector-error
  says: 1 of 4 devices fits, but selector errors on other devices abort the allocation
  change: with has(device.attributes["gpu.amd.com"].pciAddr) && before the selector
- mistake: memory by another name
  request: {capacity: {requests: {vram: 64Gi}}}
  code: capacity-missing
  says: no capacity vram; the device has computeUnits, memory, simdUnits
  change: without vram
- mistake: the nominal memory, of which the driver reports less
  request: {capacity: {requests: {memory: 192Gi}}}
  code: capacity-total
  says: memory 196592Mi, requested 192Gi
  change: "with memory: 196592Mi"
- mistake: all GPUs of a node, of which one is in use
  request: {allocationMode: All}
  select: device.attributes["gpu.amd.com"].type == "amdgpu"
  code: not-all-devices
  says: all devices are requested, but only 1 of 2 fit
  change: "with allocationMode: ExactCount and count: 1"
- mistake: the parts of the class's name in another order
  request: {deviceClassName: amd.gpu.com}
  code: class-missing
  says: did you mean gpu.amd.com?
  change: "with deviceClassName: gpu.amd.com"
intel.yaml:
- mistake: a boolean compared with text
  select: device.attributes["gpu.intel.com"].sriov == "true"
  code: selector
  says: found sriov true
  change: with true instead of "true"
- mistake: a model without its blank
  select: device.attributes["gpu.intel.com"].model == "Flex170"
  code: selector
  says: found model "Flex 170"
  change: with "Flex 170" instead of "Flex170"
- mistake: two GPUs, of which one is too hot
  request: {count: 2}
  select: device.attributes["gpu.intel.com"].model == "Flex 170"
  code: too-few-devices
  says: untolerated taint HealthIssues-coretemperature:NoExecute
  change: "with count: 1"
- mistake: a GPU without a kernel driver
  select: device.attributes["gpu.intel.com"].family == "Data Center Max"
  code: taint
  says: untolerated taint UnboundUnmanaged:NoSchedule
  change: "with the toleration {key: UnboundUnmanaged, operator: Exists, effect: NoSchedule} in the request"
- mistake: more than a whole GPU
  request: {capacity: {requests: {millicores: "2000"}}}
  code: capacity-total
  says: millicores 1k, requested 2k
  change: "with millicores: 1k"
- mistake: a toleration for another effect
  request: {tolerations: [{key: HealthIssues-coretemperature, operator: Exists, effect: NoSchedule}]}
  select: device.attributes["gpu.intel.com"].health != "Healthy"
  code: taint
  says: untolerated taint HealthIssues-coretemperature:NoExecute
  change: without this condition
- mistake: monitoring all GPUs without tolerations
  request: {adminAccess: true, allocationMode: All}
  code: not-all-devices
  says: untolerated taint UnboundUnmanaged:NoSchedule
  change: "with allocationMode: ExactCount and count: 1"
sriov.yaml:
- mistake: an attribute that starts with capital letters
  select: device.attributes["sriovnetwork.k8snetworkplumbingwg.io"].pfName == "ens1f0"
  code: selector-error
  says: "no such key: pfName; did you mean PFName?"
  change: with PFName instead of pfName
- mistake: a vendor as lspci does not write it
  select: device.attributes["sriovnetwork.k8snetworkplumbingwg.io"].vendor == "0x8086"
  code: selector
  says: found vendor "8086"
  change: with "8086" instead of "0x8086"
- mistake: a virtual function with RDMA
  select: device.attributes["sriovnetwork.k8snetworkplumbingwg.io"].rdmaCapable
  code: selector
  says: found rdmaCapable false
  change: without this condition
- mistake: an attribute that a policy of the driver has to add
  select: device.attributes["sriovnetwork.k8snetworkplumbingwg.io"].resourceName == "fast"
  code: selector-error
  says: "no such key: resourceName; the device has: EswitchMode, PFName, "
- mistake: a virtual function of each of three ports
  request: {count: 3}
  constraints: [{distinctAttribute: sriovnetwork.k8snetworkplumbingwg.io/PFName}]
  code: combination
  says: 'distinctAttribute sriovnetwork.k8snetworkplumbingwg.io/PFName needs different values; devices for main have "ens1f0", "ens1f1"'
  change: "with count: 2"
- mistake: more virtual functions than the port has
  request: {count: 2}
  select: device.attributes["sriovnetwork.k8snetworkplumbingwg.io"].PFName == "ens1f0"
  code: too-few-devices
  says: 1 of 3 devices fits, at most 1 on one node
  change: "with count: 1"
- mistake: a GPU and a virtual function below one PCIe root
  also: nvidia.yaml
  requests:
  - {name: gpu, exactly: {deviceClassName: gpu.nvidia.com}}
  - {name: vf, exactly: {deviceClassName: sriovnetwork.k8snetworkplumbingwg.io}}
  constraints: [{matchAttribute: resource.kubernetes.io/pcieRoot}]
  code: combination
  says: gpu have "pci0000:64", "pci0000:e2"; devices for vf have "pci0000:15"
  change: without this constraint
tpu.yaml:
- mistake: a generation that the cluster does not have
  select: device.attributes["tpu.google.com"].tpuGen == "v5e"
  code: selector
  says: found tpuGen "v6e"
  change: with "v6e" instead of "v5e"
- mistake: more chips than a node has
  request: {count: 8}
  code: too-few-devices
  says: 4 of 4 devices fit, at most 4 on one node
  change: "with count: 4"
- mistake: a number compared with text
  select: device.attributes["tpu.google.com"].chipCount == "4"
  code: selector
  says: found chipCount 4
  change: with 4 instead of "4"
- mistake: memory, which the driver does not publish
  request: {capacity: {requests: {memory: 16Gi}}}
  code: capacity-missing
  says: no capacity memory; the device has none
  change: without memory
- mistake: the domain of the node's labels
  select: device.attributes["cloud.google.com"].topology == "2x2"
  code: selector-error
  says: did you mean device.attributes["tpu.google.com"].topology?
  change: with tpu.google.com instead of cloud.google.com
cpu.yaml:
- mistake: a capacity without its domain
  request: {capacity: {requests: {cpu: "8"}}}
  code: capacity-missing
  says: no capacity cpu; did you mean dra.cpu/cpu?
  change: with dra.cpu/cpu instead of cpu
- mistake: more CPUs than a NUMA node has
  request: {capacity: {requests: {dra.cpu/cpu: "100"}}}
  code: capacity-total
  says: dra.cpu/cpu 64, requested 100
  change: "with dra.cpu/cpu: 64"
- mistake: more CPUs than are left
  request: {capacity: {requests: {dra.cpu/cpu: "30"}}}
  select: device.attributes["resource.kubernetes.io"].numaNode == 0
  code: capacity-left
  says: "dra.cpu/cpu: 22 of 62 left, requested 30; used by claim default/database"
  change: "with dra.cpu/cpu: 22"
- mistake: a count of CPUs instead of a capacity
  request: {count: 8}
  code: too-few-devices
  says: "dra.cpu/cpu: 22 of 62 left, requested 62 by default"
  change: "with count: 1"
- mistake: an attribute of the driver's other mode
  select: device.attributes["dra.cpu"].coreType == "p-core"
  code: selector-error
  says: "no such key: coreType; the device has: numCPUs, "
- mistake: a NUMA node that does not exist
  request: {capacity: {requests: {dra.cpu/cpu: "8"}}}
  select: device.attributes["resource.kubernetes.io"].numaNode == 2
  code: selector
  says: found numaNode 0, numaNode 1
  change: with device.attributes["resource.kubernetes.io"].numaNode == 1
