{{- /* Users have objects of their own in these namespaces, so Helm never deletes one. */}}
{{- $levels := dict }}
{{- if .Release.IsUpgrade }}
{{- /* Earlier versions of the chart did not annotate them. Such a one stays in the release until it is annotated. */}}
{{- range (lookup "v1" "Namespace" "" "").items }}
{{- if and (include "dragoman.owns" (list $ .)) (not (hasKey .metadata.annotations "helm.sh/resource-policy")) }}
{{- $_ := set $levels .metadata.name (get .metadata.labels "pod-security.kubernetes.io/enforce") }}
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.standalone }}
{{- /* The driver mounts folders of the host. */}}
{{- $_ := set $levels .Release.Namespace (.Values.driver.enabled | ternary "privileged" "restricted") }}
{{- end }}
{{- with .Values.operator.repair }}
{{- if and $.Values.operator.enabled .enabled .createNamespace }}
{{- $_ := set $levels .namespace .podSecurity }}
{{- end }}
{{- end }}
{{- range $name, $level := $levels }}
---
apiVersion: v1
kind: Namespace
{{ include "dragoman.clusterMetadata" (list $ $name ($level | empty | ternary dict (dict "pod-security.kubernetes.io/enforce" $level))) }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
{{- end }}
