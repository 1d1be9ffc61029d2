# kubectl apply -k manifests/overlays/operator-attaching
# The operator, attaching devices of the simulated fabric. Change the driver, the attacher and its options.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
components: [../../components/operator, ../../components/operator-attaching]
images:
  - name: dragoman
    newName: localhost/dragoman
    newTag: dev
patches:
  - target: {kind: Deployment, name: dragoman-operator}
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --attacher=fabric.example.com=fabric
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --attacher-option=fabric.example.com:url=http://fabric-manager.default:8600
