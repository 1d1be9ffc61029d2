# For the Prometheus Operator: scraping of the operator, alerts, and a dashboard that the sidecar of
# Grafana's Helm chart finds. Add this component to an overlay that has components/operator (docs/operate/monitoring.md).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - podmonitor.yaml
  - alerts.yaml
configMapGenerator:
  - name: dragoman-dashboard
    namespace: dragoman-operator
    files: [dashboard.json]
    options:
      disableNameSuffixHash: true
      labels:
        grafana_dashboard: "1"
labels:
  - pairs:
      app.kubernetes.io/part-of: dragoman
