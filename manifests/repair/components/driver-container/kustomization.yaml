# For nodes on which the GPU Operator installs the kernel driver.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: PodTemplate, name: nvidia-reset}
    patch: |-
      - {op: test, path: /template/spec/volumes/0/name, value: driver-root}
      - {op: replace, path: /template/spec/volumes/0/hostPath/path, value: /run/nvidia/driver}
