# Written by sandbox/record.py.
kinds:
  ResourceSlice: [v1, v1beta2]
  ResourceClaim: [v1, v1beta2]
  ResourceClaimTemplate: [v1, v1beta2]
  DeviceClass: [v1, v1beta2]
  DeviceTaintRule: [v1, v1beta2, v1alpha3]
gates: {DRAAdminAccess: locked, DRAConsumableCapacity: 'on', DRADerivedAttributes: 'off', DRADeviceBindingConditions: locked,
  DRADeviceCompatibilityGroups: 'off', DRADeviceTaintRules: locked, DRADeviceTaints: locked, DRAExtendedResource: locked,
  DRAExtendedResourceCapacity: 'off', DRAFractionalCapacityRange: 'on', DRAListTypeAttributes: 'on', DRANodeAllocatableResources: 'off',
  DRAOptionalNodeOperations: 'on', DRAPartitionableDevices: locked, DRAPartitionableDevicesType: 'off',
  DRAPreemption: 'off', DRAPrioritizedList: locked, DRAResourceClaimDeviceStatus: locked, DRAResourceClaimGranularStatusAuthorization: 'on',
  DRAResourcePoolStatus: 'off', DRASchedulerFilterTimeout: 'on', DRASharedConsumableCapacity: 'off', DRAWorkloadResourceClaims: 'off'}
types:
  OwnerReference:
    kind: {type: string}
    name: {type: string}
    uid: {type: string}
    apiVersion: {type: string}
    controller: {type: boolean, pointer: true, omit: empty}
    blockOwnerDeletion: {type: boolean, pointer: true, omit: empty}
  ManagedFieldsEntry:
    manager: {type: string, omit: empty}
    operation: {type: string, omit: empty}
    apiVersion: {type: string, omit: empty}
    time: {type: time, pointer: true, omit: empty}
    fieldsType: {type: string, omit: empty}
    fieldsV1: {type: any, pointer: true, omit: empty}
    subresource: {type: string, omit: empty}
  ObjectMeta:
    name: {type: string, omit: empty}
    generateName: {type: string, omit: empty}
    namespace: {type: string, omit: empty}
    selfLink: {type: string, omit: empty}
    uid: {type: string, omit: empty}
    resourceVersion: {type: string, omit: empty}
    generation: {type: integer, omit: empty}
    creationTimestamp: {type: time, omit: zero}
    deletionTimestamp: {type: time, pointer: true, omit: empty}
    deletionGracePeriodSeconds: {type: integer, pointer: true, omit: empty}
    labels: {type: map of string, omit: empty}
    annotations: {type: map of string, omit: empty}
    ownerReferences: {type: list of OwnerReference, omit: empty}
    finalizers: {type: list of string, omit: empty}
    managedFields: {type: list of ManagedFieldsEntry, omit: empty}
  ResourcePool:
    name: {type: string}
    generation: {type: integer}
    resourceSliceCount: {type: integer}
  NodeSelectorRequirement:
    key: {type: string}
    operator: {type: string}
    values: {type: list of string, omit: empty}
  NodeSelectorTerm:
    matchExpressions: {type: list of NodeSelectorRequirement, omit: empty}
    matchFields: {type: list of NodeSelectorRequirement, omit: empty}
  NodeSelector:
    nodeSelectorTerms: {type: list of NodeSelectorTerm}
  DeviceAttribute:
    int: {type: integer, pointer: true, omit: empty}
    bool: {type: boolean, pointer: true, omit: empty}
    string: {type: string, pointer: true, omit: empty}
    version: {type: string, pointer: true, omit: empty}
    ints: {type: list of integer, omit: empty, gate: DRAListTypeAttributes}
    bools: {type: list of boolean, omit: empty, gate: DRAListTypeAttributes}
    strings: {type: list of string, omit: empty, gate: DRAListTypeAttributes}
    versions: {type: list of string, omit: empty, gate: DRAListTypeAttributes}
  CapacityRequestPolicyRange:
    min: {type: quantity, pointer: true, omit: empty}
    max: {type: quantity, pointer: true, omit: empty}
    step: {type: quantity, pointer: true, omit: empty}
  CapacityRequestPolicy:
    default: {type: quantity, pointer: true}
    validValues: {type: list of quantity, omit: empty}
    validRange: {type: CapacityRequestPolicyRange, pointer: true, omit: empty}
  DeviceCapacity:
    value: {type: quantity}
    requestPolicy: {type: CapacityRequestPolicy, pointer: true, omit: empty, gate: DRAConsumableCapacity}
  CounterValueFrom:
    capacityName: {type: string}
  CounterRequirement:
    value: {type: quantity, pointer: true, omit: empty}
    valueFrom: {type: CounterValueFrom, pointer: true, omit: empty, gate: DRASharedConsumableCapacity}
  DeviceCounterConsumption:
    counterSet: {type: string}
    counters: {type: map of CounterRequirement, omit: empty}
    compatibilityGroups: {type: list of string, omit: empty, gate: DRADeviceCompatibilityGroups}
  DeviceTaint:
    key: {type: string}
    value: {type: string, omit: empty}
    effect: {type: string}
    timeAdded: {type: time, pointer: true, omit: empty}
  NodeAllocatableMapping:
    capacityKey: {type: string, pointer: true, omit: empty}
    capacityMultiplier: {type: quantity, pointer: true, omit: empty}
    deviceMultiplier: {type: quantity, pointer: true, omit: empty}
  NodeAllocatableOverhead:
    perPod: {type: quantity, pointer: true, omit: empty}
    perContainer: {type: quantity, pointer: true, omit: empty}
  NodeAllocatableResource:
    mapping: {type: NodeAllocatableMapping, pointer: true, omit: empty}
    overhead: {type: NodeAllocatableOverhead, pointer: true, omit: empty}
  Device:
    name: {type: string}
    attributes: {type: map of DeviceAttribute, omit: empty}
    capacity: {type: map of DeviceCapacity, omit: empty}
    consumesCounters: {type: list of DeviceCounterConsumption, omit: empty, gate: DRAPartitionableDevices}
    nodeName: {type: string, pointer: true, omit: empty, gate: DRAPartitionableDevices}
    nodeSelector: {type: NodeSelector, pointer: true, omit: empty, gate: DRAPartitionableDevices}
    allNodes: {type: boolean, pointer: true, omit: empty, gate: DRAPartitionableDevices}
    taints: {type: list of DeviceTaint, omit: empty, gate: DRADeviceTaints}
    bindsToNode: {type: boolean, pointer: true, omit: empty, gate: DRADeviceBindingConditions + DRAResourceClaimDeviceStatus}
    bindingConditions: {type: list of string, omit: empty, gate: DRADeviceBindingConditions + DRAResourceClaimDeviceStatus}
    bindingFailureConditions: {type: list of string, omit: empty, gate: DRADeviceBindingConditions + DRAResourceClaimDeviceStatus}
    allowMultipleAllocations: {type: boolean, pointer: true, omit: empty, gate: DRAConsumableCapacity}
    nodeAllocatableResources: {type: map of NodeAllocatableResource, omit: empty, gate: DRANodeAllocatableResources}
  Counter:
    value: {type: quantity}
    consumptionPolicy: {type: CapacityRequestPolicy, pointer: true, omit: empty, gate: DRASharedConsumableCapacity}
  CounterSet:
    name: {type: string}
    counters: {type: map of Counter, omit: empty}
  ResourceSliceSpec:
    driver: {type: string}
    pool: {type: ResourcePool}
    nodeName: {type: string, pointer: true, omit: empty}
    nodeSelector: {type: NodeSelector, pointer: true, omit: empty}
    allNodes: {type: boolean, pointer: true, omit: empty}
    devices: {type: list of Device, omit: empty}
    perDeviceNodeSelection: {type: boolean, pointer: true, omit: empty, gate: DRAPartitionableDevices}
    sharedCounters: {type: list of CounterSet, omit: empty, gate: DRAPartitionableDevices}
    partitionTypeAttribute: {type: string, pointer: true, omit: empty, gate: DRAPartitionableDevicesType}
    skipNodeOperations: {type: list of string, omit: empty, gate: DRAOptionalNodeOperations}
  ResourceSlice:
    apiVersion: {type: string, omit: empty}
    kind: {type: string, omit: empty}
    metadata: {type: ObjectMeta, omit: empty}
    spec: {type: ResourceSliceSpec}
  CELDeviceSelector:
    expression: {type: string}
  DeviceSelector:
    cel: {type: CELDeviceSelector, pointer: true, omit: empty}
  DeviceToleration:
    key: {type: string, omit: empty}
    operator: {type: string, omit: empty, default: Equal}
    value: {type: string, omit: empty}
    effect: {type: string, omit: empty}
    tolerationSeconds: {type: integer, pointer: true, omit: empty}
  CapacityRequirements:
    requests: {type: map of quantity, omit: empty}
  DeviceDerivedAttribute:
    name: {type: string}
    expression: {type: string}
  ExactDeviceRequest:
    deviceClassName: {type: string}
    selectors: {type: list of DeviceSelector, omit: empty}
    allocationMode: {type: string, omit: empty}
    count: {type: integer, omit: empty}
    adminAccess: {type: boolean, pointer: true, omit: empty, gate: DRAAdminAccess}
    tolerations: {type: list of DeviceToleration, omit: empty, gate: DRADeviceTaints}
    capacity: {type: CapacityRequirements, pointer: true, omit: empty, gate: DRAConsumableCapacity}
    derivedAttributes: {type: list of DeviceDerivedAttribute, omit: empty, gate: DRADerivedAttributes}
  DeviceSubRequest:
    name: {type: string}
    deviceClassName: {type: string}
    selectors: {type: list of DeviceSelector, omit: empty}
    allocationMode: {type: string, omit: empty}
    count: {type: integer, omit: empty}
    tolerations: {type: list of DeviceToleration, omit: empty, gate: DRADeviceTaints}
    capacity: {type: CapacityRequirements, pointer: true, omit: empty, gate: DRAConsumableCapacity}
    derivedAttributes: {type: list of DeviceDerivedAttribute, omit: empty, gate: DRADerivedAttributes}
  DeviceRequest:
    name: {type: string}
    exactly: {type: ExactDeviceRequest, pointer: true, omit: empty}
    firstAvailable: {type: list of DeviceSubRequest, omit: empty, gate: DRAPrioritizedList}
  DeviceConstraint:
    requests: {type: list of string, omit: empty}
    matchAttribute: {type: string, pointer: true, omit: empty}
    distinctAttribute: {type: string, pointer: true, omit: empty, gate: DRAConsumableCapacity}
  OpaqueDeviceConfiguration:
    driver: {type: string}
    parameters: {type: any}
  DeviceClaimConfiguration:
    requests: {type: list of string, omit: empty}
    opaque: {type: OpaqueDeviceConfiguration, pointer: true, omit: empty}
  DeviceClaim:
    requests: {type: list of DeviceRequest}
    constraints: {type: list of DeviceConstraint, omit: empty}
    config: {type: list of DeviceClaimConfiguration, omit: empty}
  ResourceClaimSpec:
    devices: {type: DeviceClaim}
  CounterSetConsumption:
    counterSet: {type: string}
    counters: {type: map of quantity}
  DeviceRequestAllocationResult:
    request: {type: string}
    driver: {type: string}
    pool: {type: string}
    device: {type: string}
    adminAccess: {type: boolean, pointer: true, omit: empty, gate: DRAAdminAccess}
    tolerations: {type: list of DeviceToleration, omit: empty, gate: DRADeviceTaints}
    bindingConditions: {type: list of string, omit: empty, gate: DRADeviceBindingConditions + DRAResourceClaimDeviceStatus}
    bindingFailureConditions: {type: list of string, omit: empty, gate: DRADeviceBindingConditions + DRAResourceClaimDeviceStatus}
    shareID: {type: string, pointer: true, omit: empty, gate: DRAConsumableCapacity}
    consumedCapacity: {type: map of quantity, omit: empty, gate: DRAConsumableCapacity}
    skipNodeOperations: {type: list of string, omit: empty, gate: DRAOptionalNodeOperations}
    consumedCounters: {type: list of CounterSetConsumption, omit: empty, gate: DRASharedConsumableCapacity}
  DeviceAllocationConfiguration:
    source: {type: string}
    requests: {type: list of string, omit: empty}
    opaque: {type: OpaqueDeviceConfiguration, pointer: true, omit: empty}
  DeviceAllocationResult:
    results: {type: list of DeviceRequestAllocationResult, omit: empty}
    config: {type: list of DeviceAllocationConfiguration, omit: empty}
  AllocationResult:
    devices: {type: DeviceAllocationResult, omit: empty}
    nodeSelector: {type: NodeSelector, pointer: true, omit: empty}
    allocationTimestamp: {type: time, pointer: true, omit: empty, gate: DRADeviceBindingConditions + DRAResourceClaimDeviceStatus}
  ResourceClaimConsumerReference:
    apiGroup: {type: string, omit: empty}
    resource: {type: string}
    name: {type: string}
    uid: {type: string}
  Condition:
    type: {type: string}
    status: {type: string}
    observedGeneration: {type: integer, omit: empty}
    lastTransitionTime: {type: time}
    reason: {type: string}
    message: {type: string}
  NetworkDeviceData:
    interfaceName: {type: string, omit: empty}
    ips: {type: list of string, omit: empty}
    hardwareAddress: {type: string, omit: empty}
  AllocatedDeviceStatus:
    driver: {type: string}
    pool: {type: string}
    device: {type: string}
    conditions: {type: list of Condition}
    data: {type: any, pointer: true, omit: empty}
    networkData: {type: NetworkDeviceData, pointer: true, omit: empty}
    shareID: {type: string, pointer: true, omit: empty, gate: DRAConsumableCapacity}
  ResourceClaimStatus:
    allocation: {type: AllocationResult, pointer: true, omit: empty}
    reservedFor: {type: list of ResourceClaimConsumerReference, omit: empty}
    devices: {type: list of AllocatedDeviceStatus, omit: empty, gate: DRAResourceClaimDeviceStatus}
  ResourceClaim:
    apiVersion: {type: string, omit: empty}
    kind: {type: string, omit: empty}
    metadata: {type: ObjectMeta, omit: empty}
    spec: {type: ResourceClaimSpec}
    status: {type: ResourceClaimStatus, omit: empty}
  ResourceClaimTemplateSpec:
    metadata: {type: ObjectMeta, omit: empty}
    spec: {type: ResourceClaimSpec}
  ResourceClaimTemplate:
    apiVersion: {type: string, omit: empty}
    kind: {type: string, omit: empty}
    metadata: {type: ObjectMeta, omit: empty}
    spec: {type: ResourceClaimTemplateSpec}
  DeviceClassConfiguration:
    opaque: {type: OpaqueDeviceConfiguration, pointer: true, omit: empty}
  ExtendedResourceRequest:
    capacity: {type: CapacityRequirements, pointer: true, omit: empty}
  DeviceClassSpec:
    selectors: {type: list of DeviceSelector, omit: empty}
    config: {type: list of DeviceClassConfiguration, omit: empty}
    extendedResourceName: {type: string, pointer: true, omit: empty, gate: DRAExtendedResource}
    extendedResourceRequest: {type: ExtendedResourceRequest, pointer: true, omit: empty, gate: DRAExtendedResourceCapacity}
  DeviceClass:
    apiVersion: {type: string, omit: empty}
    kind: {type: string, omit: empty}
    metadata: {type: ObjectMeta, omit: empty}
    spec: {type: DeviceClassSpec}
  DeviceTaintSelector:
    driver: {type: string, pointer: true, omit: empty}
    pool: {type: string, pointer: true, omit: empty}
    device: {type: string, pointer: true, omit: empty}
    all: {type: boolean, pointer: true, omit: empty}
  DeviceTaintRuleSpec:
    deviceSelector: {type: DeviceTaintSelector, pointer: true, omit: empty}
    taint: {type: DeviceTaint, omit: empty}
  DeviceTaintRuleStatus:
    conditions: {type: list of Condition, omit: empty}
  DeviceTaintRule:
    apiVersion: {type: string, omit: empty}
    kind: {type: string, omit: empty}
    metadata: {type: ObjectMeta, omit: empty}
    spec: {type: DeviceTaintRuleSpec}
    status: {type: DeviceTaintRuleStatus, omit: empty}
