# Lets the operator set the Node condition DeviceNeedsReboot, on which node remediation can act (docs/operate/repair-reboots.md).
# Add it to your overlay after components/operator-repair.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - reboot-admission.yaml
  - rbac.yaml
patches:
  - target: {kind: Deployment, name: dragoman-operator}
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --request-reboots
labels:
  - pairs:
      app.kubernetes.io/part-of: dragoman
