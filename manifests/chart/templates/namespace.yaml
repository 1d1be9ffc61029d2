{{- if .Values.standalone }}
apiVersion: v1
kind: Namespace
{{- /* The driver mounts folders of the host. */}}
{{- $level := .Values.driver.enabled | ternary "privileged" "restricted" }}
{{ include "dragoman.clusterMetadata" (list . .Release.Namespace (dict "pod-security.kubernetes.io/enforce" $level)) }}
{{- end }}
