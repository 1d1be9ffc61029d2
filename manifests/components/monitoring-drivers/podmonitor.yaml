# This is in the operator's namespace, because the drivers' namespaces may not exist.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  # Overlays may already have a PodMonitor called dragoman-driver.
  name: dragoman-drivers-and-publishers
  namespace: dragoman-operator
spec:
  namespaceSelector:
    matchNames: [dragoman-system, dragoman-publisher]
  selector:
    matchExpressions:
      - key: app.kubernetes.io/name
        operator: In
        values: [dragoman-driver, dragoman-cluster-publisher]
  podMetricsEndpoints:
    - port: probes
      honorLabels: true
