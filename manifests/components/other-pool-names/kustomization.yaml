# Lets the driver publish pools that are not named after its node. The driver of any node can then
# replace the pools of every other node, and so evict their pods. To allow only some names, copy this
# component and add resourceNames to the rule.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: ClusterRole, name: dragoman-driver}
    patch: |-
      - op: add
        path: /rules/-
        value: {apiGroups: [dragoman.internal], resources: [pools], verbs: [publish]}
