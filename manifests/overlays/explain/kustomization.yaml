# kubectl apply -k manifests/overlays/explain
# A role for people who may run `dra explain`, `devices` and `doctor`, but not administer the cluster
# (docs/use/explain.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [clusterrole.yaml]
