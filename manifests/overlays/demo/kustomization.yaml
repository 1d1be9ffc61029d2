# kubectl apply -k manifests/overlays/demo
# The driver with eight simulated GPUs on every Linux node, for trying it out.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../base, paths.yaml]
components: [../../components/paths]
images:
  - name: dragoman
    newName: localhost/dragoman
    newTag: dev
