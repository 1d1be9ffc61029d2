# Turns the driver into profile host: device nodes of the host instead of simulated GPUs. Install
# overlays/host-devices, or add this component to your own overlay, before components/paths.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [device-sets.yaml]
patches:
  - patch: |-
      $patch: delete
      apiVersion: resource.k8s.io/v1
      kind: DeviceClass
      metadata: {name: gpu.example.com}
  - target: {kind: ClusterRole, name: dragoman-driver}
    patch: |-
      - {op: replace, path: /rules/4/resourceNames, value: [host.dragoman.internal]}
  - target: {kind: DaemonSet, name: dragoman-driver}
    patch: |-
      - {op: replace, path: /spec/template/spec/containers/0/args/0, value: --profile=host}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --option=dev=/host/dev}
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --option=sets=/etc/dragoman/sets.yaml
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --option=cdi=/host/etc/cdi}
      - op: replace
        path: /spec/template/spec/containers/0/volumeMounts/0/mountPath
        value: /KUBELET_ROOT/plugins/host.dragoman.internal
      - op: replace
        path: /spec/template/spec/volumes/0/hostPath/path
        value: /KUBELET_ROOT/plugins/host.dragoman.internal
  # The driver looks at device nodes, but cannot open them: the container is not privileged.
  - target: {kind: DaemonSet, name: dragoman-driver}
    patch: |-
      apiVersion: apps/v1
      kind: DaemonSet
      metadata: {name: dragoman-driver}
      spec:
        template:
          spec:
            containers:
              - name: driver
                volumeMounts:
                  - {name: dev, mountPath: /host/dev, readOnly: true}
                  - {name: plugin-users, mountPath: /KUBELET_ROOT/pod-resources, readOnly: true}
                  - {name: vendor-specs, mountPath: /host/etc/cdi, readOnly: true}
                  - {name: device-sets, mountPath: /etc/dragoman, readOnly: true}
            volumes:
              - name: dev
                hostPath: {path: /dev, type: Directory}
              # Where the kubelet says which pods have devices of device plugins. The name must contain
              # "plugin", so that components/paths sets the kubelet's folder.
              - name: plugin-users
                hostPath: {path: /KUBELET_ROOT/pod-resources, type: DirectoryOrCreate}
              # CDI specs that administrators and vendors' tools write, e.g. for GPUs. The name must not
              # contain "cdi": components/paths changes all volumes whose names do.
              - name: vendor-specs
                hostPath: {path: /etc/cdi, type: DirectoryOrCreate}
              - name: device-sets
                projected:
                  # A later source takes precedence.
                  sources:
                    - configMap: {name: device-sets-of-the-cluster, optional: true}
                    - configMap: {name: dragoman-device-sets-overlay, optional: true}
  # See device-sets.yaml. Patches still find the first ConfigMap by its old name, and the second not by its new one.
  - target: {kind: ConfigMap, name: dragoman-device-sets}
    options: {allowNameChange: true}
    patch: |-
      - {op: replace, path: /metadata/name, value: dragoman-device-sets-overlay}
  - target: {kind: ConfigMap, name: device-sets-of-the-cluster}
    options: {allowNameChange: true, allowKindChange: true}
    patch: |-
      - {op: replace, path: /metadata/name, value: dragoman-device-sets}
      - {op: replace, path: /kind, value: Reference}
labels:
  - pairs:
      app.kubernetes.io/part-of: dragoman
