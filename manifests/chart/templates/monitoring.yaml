{{- $name := include "dragoman.fullname" . }}
{{- $values := .Values.monitoring }}
{{- range $part := list "driver" "operator" "publisher" "attacher" }}
{{- if and $values.podMonitor.enabled (include "dragoman.hasPart" (list $ $part)) }}
{{- $workload := include "dragoman.partName" (list $ $part) }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
{{ include "dragoman.metadata" (list $ $workload $values.podMonitor.labels) }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $workload }}
  podMetricsEndpoints:
    - port: probes
      honorLabels: true
{{- end }}
{{- end }}
{{- if and $values.alerts.enabled .Values.operator.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
{{ include "dragoman.metadata" (list . $name $values.alerts.labels) }}
spec:
  {{- (.Files.Get "files/alerts.yaml" | replace "dragoman-operator" .Release.Namespace | fromYaml).spec | toYaml | nindent 2 }}
{{- end }}
{{- if and $values.dashboard.enabled .Values.operator.enabled }}
---
apiVersion: v1
kind: ConfigMap
{{ include "dragoman.metadata" (list . (printf "%s-dashboard" $name) $values.dashboard.labels) }}
data:
  {{- (.Files.Glob "files/dashboard.json").AsConfig | nindent 2 }}
{{- end }}
