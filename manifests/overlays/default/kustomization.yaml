# kubectl apply -k manifests/overlays/default
# Devices of the nodes: /dev/fuse, /dev/net/tun, /dev/kvm, render nodes, and what you add
# (docs/use/host-devices.md).
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../base, paths.yaml]
components: [../../components/host, ../../components/paths]
images:
  - name: dragoman
    newName: localhost/dragoman
    newTag: dev
