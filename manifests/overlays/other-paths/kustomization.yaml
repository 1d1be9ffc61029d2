# overlays/demo for a kubelet with another --root-dir or a runtime with another CDI folder. Copy this
# folder and change the two values in paths.yaml.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../base, paths.yaml]
components: [../../components/paths]
images:
  - name: dragoman
    newName: localhost/dragoman
    newTag: dev
