# Device sets (docs/use/host-devices.md) come from one of two ConfigMaps, so that applying again erases none. The driver
# reads the first that has the key sets.yaml.
#
# 1. For sets in your overlay: patch this one, or merge into it with a configMapGenerator. In the cluster its name is
#    dragoman-device-sets-overlay.
apiVersion: v1
kind: ConfigMap
metadata:
  name: dragoman-device-sets
  namespace: dragoman-system
data: {}
---
# 2. For sets that you apply with kubectl: dragoman-device-sets in the cluster. This stands for it and is never applied.
#    It lets the volume follow namePrefix and nameSuffix, and keeps kustomize from pointing the volume to the first one.
apiVersion: v1
kind: ConfigMap
metadata:
  name: device-sets-of-the-cluster
  namespace: dragoman-system
  annotations:
    config.kubernetes.io/local-config: "true"
