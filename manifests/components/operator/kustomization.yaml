# The operator in its own namespace. Install overlays/operator, or add this component to your own overlay.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - namespace.yaml
  - priorityclass.yaml
  - devicemaintenance.yaml
  - rbac.yaml
  - device-viewer.yaml
  - admission.yaml
  - deployment.yaml
labels:
  - pairs:
      app.kubernetes.io/part-of: dragoman
