# kubectl apply -k manifests/overlays/operator
# The image also contains the driver. Modes and settings: docs/operate/operator.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
components: [../../components/operator]
images:
  - name: dragoman
    newName: localhost/dragoman
    newTag: dev
