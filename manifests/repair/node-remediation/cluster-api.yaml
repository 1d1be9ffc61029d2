# Replaces the machine of a node that dragoman asks to reboot (docs/operate/repair-reboots.md). It belongs in the management cluster,
# in the namespace of your Cluster. Never tried with the controllers of Cluster API.
apiVersion: cluster.x-k8s.io/v1beta2
kind: MachineHealthCheck
metadata:
  name: gpu-nodes
spec:
  clusterName: your-cluster
  selector:
    matchLabels: {cluster.x-k8s.io/deployment-name: your-machine-deployment}
  checks:
    unhealthyNodeConditions:
      - {type: DeviceNeedsReboot, status: "True", timeoutSeconds: 60}
