# A kind cluster with all feature gates of dynamic resource allocation.
#
# The image is the default of kind v0.33.0: Kubernetes 1.37. For an older image, such as
# KIND_IMAGE=kindest/node:v1.36.1, remove the gates marked 1.37: components do not start with unknown
# gates.
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
name: dragoman
nodes:
  - role: control-plane
    image: kindest/node:v1.37.0@sha256:a1ed56cfb0e7b93589bdf97c8cd566405a265939e3620fc4f5de89adff580ae5
  - role: worker
    image: kindest/node:v1.37.0@sha256:a1ed56cfb0e7b93589bdf97c8cd566405a265939e3620fc4f5de89adff580ae5
featureGates:
  DRADerivedAttributes: true  # 1.37
  DRADeviceCompatibilityGroups: true  # 1.37
  DRAFractionalCapacityRange: true  # 1.37
  DRAListTypeAttributes: true
  DRANodeAllocatableResources: true
  DRAOptionalNodeOperations: true  # 1.37
  DRAPartitionableDevicesType: true  # 1.37
  DRAResourcePoolStatus: true
  DRAWorkloadResourceClaims: true
  GenericWorkload: true
  PodLevelResources: true
  ResourceHealthStatus: true
runtimeConfig:
  api/all: "true"  # some of these gates need alpha APIs, which are disabled by default
containerdConfigPatches:
  # containerd 1.7 disables CDI by default. kind applies the patch whose version matches the node's
  # configuration.
  - |-
    version = 3
    [plugins."io.containerd.cri.v1.runtime"]
      enable_cdi = true
      cdi_spec_dirs = ["/etc/cdi", "/var/run/cdi"]
  - |-
    version = 2
    [plugins."io.containerd.grpc.v1.cri"]
      enable_cdi = true
      cdi_spec_dirs = ["/etc/cdi", "/var/run/cdi"]
