# Permissions to attach devices, in addition to components/operator. Add both components to an overlay, set
# your driver in rbac.yaml (resourceNames), and add the arguments --attacher=DRIVER=NAME and
# --attacher-option=DRIVER:KEY=VALUE to the Deployment (docs/build/binding.md).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - rbac.yaml
labels:
  - pairs:
      app.kubernetes.io/part-of: dragoman
