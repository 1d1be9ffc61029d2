# Paths on the nodes, without the leading slash. components/paths copies them to flags, mounts and
# host paths. kustomize does not include this ConfigMap in its output.
apiVersion: v1
kind: ConfigMap
metadata:
  name: paths
  annotations:
    config.kubernetes.io/local-config: "true"
data:
  # The kubelet's --root-dir.
  kubeletRoot: var/lib/kubelet
  # The folder from which the container runtime reads CDI files.
  cdiDir: var/run/cdi
