apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: dragoman-operator
  namespace: dragoman-operator
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: dragoman-operator
  podMetricsEndpoints:
    # The labels namespace and class are those of claims, not of the operator.
    - port: probes
      honorLabels: true
