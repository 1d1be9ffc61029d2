# Lets the Prometheus Operator scrape the drivers. Add this component beside components/monitoring, unless
# Prometheus already scrapes them: that would double the sums of their metrics (docs/operate/monitoring.md).
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - podmonitor.yaml
labels:
  - pairs:
      app.kubernetes.io/part-of: dragoman
