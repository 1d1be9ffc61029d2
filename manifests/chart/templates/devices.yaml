{{- if or .Values.driver.enabled (include "dragoman.hasPart" (list . "publisher")) }}
{{- include "dragoman.checkChoice" . }}
{{- include "dragoman.checkRename" . }}
{{- $driver := include "dragoman.driverName" . }}
{{- if eq .Values.driver.profile "host" }}
{{- $sets := include "dragoman.sets" . | fromYaml }}
{{- /* Only if the values have sets: a standalone manifest must not erase sets that were applied by hand. */}}
{{- with $sets.file }}
---
apiVersion: v1
kind: ConfigMap
{{ include "dragoman.metadata" (list $ (printf "%s-device-sets" (include "dragoman.fullname" $))) }}
data:
  sets.yaml: |
    {{- toYaml . | nindent 4 }}
{{- end }}
{{- range $domain := list (include "dragoman.domain" .) .Values.domain | compact | uniq }}
{{- range $sets.names }}
{{- $own := get $sets.resources . }}
{{- if or (not $own) (eq $domain (include "dragoman.domain" $)) }}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
{{ include "dragoman.clusterMetadata" (list $ (include "dragoman.className" (list . $domain))) }}
spec:
  extendedResourceName: {{ $own | default (printf "%s/%s" $domain .) }}
  selectors:
    - cel:
        expression: device.driver == '{{ $driver }}' && device.attributes['{{ $driver }}'].set == '{{ . }}'
{{- end }}
{{- end }}
{{- end }}
{{- else if .Values.driver.deviceClass.create }}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
{{ include "dragoman.clusterMetadata" (list . $driver) }}
spec:
  {{- with .Values.driver.deviceClass.extendedResourceName }}
  extendedResourceName: {{ . | quote }}
  {{- end }}
  selectors:
    - cel:
        expression: device.driver == '{{ $driver }}'
{{- end }}
{{- range $name, $class := .Values.driver.extraDeviceClasses }}
{{- if and (eq $name $driver) $.Values.driver.deviceClass.create (ne $.Values.driver.profile "host") }}
{{- fail (printf "driver.extraDeviceClasses has %s, which the chart already creates; rename it, or set driver.deviceClass.create=false" $name) }}
{{- end }}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
{{ include "dragoman.clusterMetadata" (list $ $name) }}
spec:
  {{- with $class.extendedResourceName }}
  extendedResourceName: {{ . | quote }}
  {{- end }}
  selectors:
    - cel:
        expression: device.driver == '{{ $driver }}'
    {{- range $class.selectors }}
    - cel:
        expression: {{ toJson . }}
    {{- end }}
  {{- with $class.parameters }}
  config:
    - opaque:
        driver: {{ quote $driver }}
        parameters: {{ toJson . }}
  {{- end }}
{{- end }}
{{- end }}
