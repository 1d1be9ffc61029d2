{{- range $part := list "driver" "operator" "publisher" "attacher" }}
{{- $values := get $.Values $part | default dict }}
{{- if and $.Values.resourceQuota.enabled (include "dragoman.hasPart" (list $ $part)) (hasPrefix "system-" ($values.priorityClassName | default "")) }}
---
apiVersion: v1
kind: ResourceQuota
{{ include "dragoman.metadata" (list $ (include "dragoman.partName" (list $ $part))) }}
spec:
  hard: {pods: 1G}
  scopeSelector:
    matchExpressions:
      - {scopeName: PriorityClass, operator: In, values: [{{ $values.priorityClassName }}]}
{{- end }}
{{- end }}
