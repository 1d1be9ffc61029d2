# Takes the driver and the monitors off the node for each reset (docs/operate/repair-pauses.md). Needs the operator's
# --driver-daemonset and --client-daemonset.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: DeviceRepairPolicy}
    patch: |-
      - {op: add, path: /spec/pauseClients, value: true}
