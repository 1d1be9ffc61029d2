# DeviceRepairPolicies (docs/operate/repair.md). Lets the operator create pods in the namespace dragoman-repair, and nowhere else.
# Add it to your overlay after components/operator.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - namespace.yaml
  - devicerepairpolicy.yaml
  - devicerepair.yaml
  - repair-admission.yaml
  - rbac.yaml
patches:
  - target: {kind: Deployment, name: dragoman-operator}
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --repair-namespace=dragoman-repair
  # When this component is removed, pruning must not delete the policies and templates of users, or the history.
  - target: {kind: Namespace|CustomResourceDefinition, name: dragoman-repair|devicerepairpolicies.dragoman.internal|devicerepairs.dragoman.internal}
    patch: |-
      kind: Any
      metadata:
        name: any
        annotations:
          kustomize.toolkit.fluxcd.io/prune: disabled
          argocd.argoproj.io/sync-options: Prune=false
labels:
  - pairs:
      app.kubernetes.io/part-of: dragoman
