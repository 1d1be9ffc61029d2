# kubectl apply -k manifests/overlays/repair-start
# A role for people who may run `dra repair start`. With it they can drain and reset every card that a policy selects.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [clusterrole.yaml]
