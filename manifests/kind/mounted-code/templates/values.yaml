{{- $driver := .Values.driver | default dict }}
{{- $volume := dict "name" "mounted-code" "hostPath" (dict "path" .Values.code "type" "Directory") }}
{{- $mount := dict "name" "mounted-code" "mountPath" "/opt/driver" "readOnly" true }}
{{- $hasHostPort := $driver.hostNetwork }}
driver:
  extraVolumes: {{ append ($driver.extraVolumes | default list) $volume | toJson }}
  extraVolumeMounts: {{ append ($driver.extraVolumeMounts | default list) $mount | toJson }}
  {{- range $key, $containers := pick $driver "initContainers" "extraContainers" }}
  {{- range $containers }}
    {{- if not .image }}
      {{- /* It gets the driver's image, which lacks the code. */}}
      {{- $_ := set . "volumeMounts" (append (.volumeMounts | default list) $mount) }}
    {{- end }}
    {{- range .ports }}
      {{- $hasHostPort = or $hasHostPort .hostPort }}
    {{- end }}
  {{- end }}
  {{ $key }}: {{ toJson $containers }}
  {{- end }}
  # All nodes get the new code at once.
  maxUnavailable: {{ dig "maxUnavailable" "100%" $driver | toJson }}
  {{- if not $hasHostPort }}
  # The old driver serves until the new one is ready.
  maxSurge: {{ dig "maxSurge" "100%" $driver | toJson }}
  {{- end }}
{{- range $part := list "publisher" "attacher" }}
{{- $values := get $.Values $part | default dict }}
{{ $part }}:
  extraVolumes: {{ append ($values.extraVolumes | default list) $volume | toJson }}
  extraVolumeMounts: {{ append ($values.extraVolumeMounts | default list) $mount | toJson }}
  # A second replica would only prolong the rollout.
  replicas: {{ dig "replicas" 1 $values }}
{{- end }}
