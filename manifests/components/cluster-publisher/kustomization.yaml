# Publishes devices that belong to no node, from its own namespace. Install overlays/cluster-publisher,
# or add this component to an overlay. For another driver change the name in deployment.yaml
# (--profile or --driver-name), and in rbac.yaml: in the rule for drivers and the name of the Lease.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - namespace.yaml
  - priorityclass.yaml
  - rbac.yaml
  - admission.yaml
  - deployment.yaml
  - deviceclass-ports.yaml
labels:
  - pairs:
      app.kubernetes.io/part-of: dragoman
