# Lets the operator delete any pod, ignoring PodDisruptionBudgets: for --delete-after, and for the deadline of a
# DeviceMaintenance. Add it to your overlay after components/operator (docs/operate/operator.md).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - rbac.yaml
labels:
  - pairs:
      app.kubernetes.io/part-of: dragoman
