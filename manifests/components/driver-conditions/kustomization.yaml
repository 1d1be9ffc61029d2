# What a driver needs beside base to write binding conditions or data about prepared devices into the
# status of claims: name your driver in rbac.yaml (resourceNames).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - rbac.yaml
labels:
  - pairs:
      app.kubernetes.io/part-of: dragoman
