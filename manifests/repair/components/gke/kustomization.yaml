# GKE admits critical pods, such as the holder of a pause, only in a namespace with a quota for them. Untested on GKE.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - quota.yaml
