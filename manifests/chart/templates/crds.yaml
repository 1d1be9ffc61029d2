{{- /* Not in the folder crds, which Helm neither upgrades nor deletes. */}}
{{- if or .Values.crds.enabled (and .Values.operator.enabled (kindIs "invalid" .Values.crds.enabled)) }}
{{- $annotations := .Values.crds.keep | ternary (dict "helm.sh/resource-policy" "keep") dict }}
{{- include "dragoman.objects" (list . (.Files.Get "files/devicemaintenance.yaml") $annotations) }}
{{- if (.Values.operator.repair).enabled }}
{{- include "dragoman.objects" (list . (.Files.Get "files/devicerepairpolicy.yaml") $annotations) }}
{{- end }}
{{- end }}
