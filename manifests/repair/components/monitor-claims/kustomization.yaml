# For monitors that claim GPUs with adminAccess, as those of the GPU Operator do. Needs Kubernetes 1.36 or later.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - admission.yaml
