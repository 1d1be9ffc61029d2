# kubectl apply -k manifests/overlays/cluster-publisher
# Publishes the simulated ports of profile ports, which belong to no node (docs/build/publishing.md). Works
# with or without overlays/demo.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
components: [../../components/cluster-publisher]
images:
  - name: dragoman
    newName: localhost/dragoman
    newTag: dev
