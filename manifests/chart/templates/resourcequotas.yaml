{{- range $part := list "driver" "operator" }}
{{- $values := get $.Values $part }}
{{- if and $.Values.resourceQuota.enabled $values.enabled (hasPrefix "system-" ($values.priorityClassName | default "")) }}
---
apiVersion: v1
kind: ResourceQuota
{{ include "dragoman.metadata" (list $ (printf "%s-%s" (include "dragoman.fullname" $) $part)) }}
spec:
  hard: {pods: 1G}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [{{ $values.priorityClassName }}]}
{{- end }}
{{- end }}
