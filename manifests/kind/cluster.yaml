# A kind cluster with all feature gates of dynamic resource allocation.
#
# The image is the default of kind v0.33.0: Kubernetes 1.37. Older versions do not know these gates.
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
name: dragoman
nodes:
  - role: control-plane
    image: kindest/node:v1.37.0@sha256:a1ed56cfb0e7b93589bdf97c8cd566405a265939e3620fc4f5de89adff580ae5
  - role: worker
    image: kindest/node:v1.37.0@sha256:a1ed56cfb0e7b93589bdf97c8cd566405a265939e3620fc4f5de89adff580ae5
featureGates:
  DRADerivedAttributes: true
  DRADeviceCompatibilityGroups: true
  DRAFractionalCapacityRange: true
  DRAListTypeAttributes: true
  DRANodeAllocatableResources: true
  DRAOptionalNodeOperations: true
  DRAPartitionableDevicesType: true
  DRAResourcePoolStatus: true
  DRAWorkloadResourceClaims: true
  GenericWorkload: true
  PodLevelResources: true
  ResourceHealthStatus: true
runtimeConfig:
  api/all: "true"  # some of these gates need alpha APIs, which are disabled by default
kubeadmConfigPatches:
  # The operator evicts in place of Kubernetes. The first three items are kubeadm's own.
  - |
    kind: ClusterConfiguration
    controllerManager:
      extraArgs:
        controllers: "*,bootstrapsigner,tokencleaner,-device-taint-eviction-controller"
