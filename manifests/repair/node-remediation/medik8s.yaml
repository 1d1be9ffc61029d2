# Reboots a node that dragoman asks for (docs/operate/repair-reboots.md), without a drain. Never tried with the controllers of medik8s.
apiVersion: remediation.medik8s.io/v1alpha1
kind: NodeHealthCheck
metadata:
  name: gpu-nodes
spec:
  selector:
    matchLabels: {nvidia.com/gpu.present: "true"}
  minHealthy: 51%
  remediationTemplate:
    apiVersion: self-node-remediation.medik8s.io/v1alpha1
    kind: SelfNodeRemediationTemplate
    # Take both from: kubectl get selfnoderemediationtemplates -A
    namespace: your-namespace
    name: your-template
  unhealthyConditions:
    # A list replaces the default, which is these two.
    - {type: Ready, status: "False", duration: 300s}
    - {type: Ready, status: Unknown, duration: 300s}
    - {type: DeviceNeedsReboot, status: "True", duration: 60s}
