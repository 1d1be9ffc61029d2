{{- define "dragoman.operator.args" }}
{{- $values := .Values.operator }}
- --mode={{ $values.mode }}
- --http-address=:8080
{{- with $values.explainPendingAfter }}
- --explain-pending-after={{ . }}
{{- end }}
{{- if $values.allocationMetrics }}
- --allocation-metrics
{{- end }}
{{- range $driver, $attacher := $values.attachers }}
{{ include "dragoman.attaching.args" (list $driver $attacher) }}
{{- end }}
{{- if ($values.repair).enabled }}
- --repair-namespace={{ $values.repair.namespace }}
{{- range $driver, $daemonSet := $values.repair.driverDaemonSets }}
- {{ printf "--driver-daemonset=%s=%s" $driver $daemonSet | quote }}
{{- end }}
{{- range $driver, $daemonSets := $values.repair.clientDaemonSets }}
{{- range $daemonSets }}
- {{ printf "--client-daemonset=%s=%s" $driver . | quote }}
{{- end }}
{{- end }}
{{- if ne ($values.priorityClassName | default "") "dragoman-operator" }}
- --pause-priority-class={{ $values.priorityClassName | default "" }}
{{- end }}
{{- range $key, $value := $values.repair.history }}
{{- if not (kindIs "invalid" $value) }}
- --repair-history-{{ $key }}={{ int $value }}
{{- end }}
{{- end }}
{{- if ($values.repair.reboots).enabled }}
- --request-reboots
{{- if not (kindIs "invalid" $values.repair.reboots.maxNodes) }}
- --max-rebooting-nodes={{ int $values.repair.reboots.maxNodes }}
{{- end }}
{{- end }}
{{- range $key, $value := $values.repair.prometheus }}
{{- with $value }}
- {{ printf "--prometheus-%s=%s" (kebabcase $key) . | quote }}
{{- end }}
{{- end }}
{{- end }}
{{- if $values.handlers }}
- --handlers=/etc/dragoman-handlers/handlers.py
{{- end }}
{{- end }}

{{- if .Values.operator.enabled }}
{{- $values := deepCopy .Values.operator }}
{{- with $values.handlers }}
{{- if regexMatch "^\\S+\\.py$" . }}
{{- fail (printf "operator.handlers is %q, the name of a file and not its content; use --set-file operator.handlers=%s" . .) }}
{{- end }}
{{- if gt (len .) 200000 }}
{{- fail (printf "operator.handlers has %d bytes, and the limit is 200000; put the code into an image of your own, and import it" (len .)) }}
{{- end }}
{{- /* The file is an annotation of the pod. A ConfigMap would change or vanish under the old pods in an upgrade. */}}
{{- $file := dict "path" "handlers.py" "fieldRef" (dict "fieldPath" "metadata.annotations['dragoman.internal/handlers']") }}
{{- $volume := dict "name" "dragoman-handlers" "downwardAPI" (dict "items" (list $file)) }}
{{- $mount := dict "name" "dragoman-handlers" "mountPath" "/etc/dragoman-handlers" "readOnly" true }}
{{- $_ := set $values "extraVolumes" (append ($values.extraVolumes | default list) $volume) }}
{{- $_ = set $values "extraVolumeMounts" (append ($values.extraVolumeMounts | default list) $mount) }}
{{- $_ = set $values "podAnnotations" (set ($values.podAnnotations | default dict) "dragoman.internal/handlers" .) }}
{{- end }}
{{- $args := include "dragoman.operator.args" . }}
{{- /* With surge, a broken file of handlers leaves the old pods at work. */}}
{{- $surges := not (empty $values.handlers) }}
{{- include "dragoman.operatorDeployment" (dict "root" . "part" "operator" "values" $values "args" $args "surges" $surges) }}
{{- /* The guard of a repair has this class if the operator has one of the system's. */}}
{{- if or (eq ($values.priorityClassName | default "") "dragoman-operator") ($values.repair).enabled }}
{{- include "dragoman.priorityClass" (list . "dragoman-operator") }}
{{- end }}
{{- end }}
