{{- $driver := .Values.driver | default dict }}
{{- $volume := dict "name" "mounted-code" "hostPath" (dict "path" .Values.code "type" "Directory") }}
{{- $mount := dict "name" "mounted-code" "mountPath" "/opt/driver" "readOnly" true }}
driver:
  extraVolumes: {{ append ($driver.extraVolumes | default list) $volume | toJson }}
  extraVolumeMounts: {{ append ($driver.extraVolumeMounts | default list) $mount | toJson }}
  # All nodes get the new code at once, and the old driver serves until the new one is ready.
  maxSurge: {{ dig "maxSurge" "100%" $driver | toJson }}
