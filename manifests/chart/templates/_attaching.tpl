{{/* What the operator and an attacher's own Deployment need to attach devices. */}}

{{/* The flags for one attacher. Takes (list DRIVER ATTACHER), where ATTACHER has a name and options. */}}
{{- define "dragoman.attaching.args" -}}
{{- $driver := first . -}}
- {{ printf "--attacher=%s=%s" $driver (last .).name | quote }}
{{- range $key, $value := (last .).options }}
- {{ printf "--attacher-option=%s:%s=%s" $driver $key (include "dragoman.text" $value) | quote }}
{{- end }}
{{- end -}}

{{/* The rules of a ClusterRole for writing conditions. Takes the names of the drivers. */}}
{{- define "dragoman.attaching.rules" -}}
- {apiGroups: [""], resources: [namespaces], resourceNames: [kube-system], verbs: [get]}
- {apiGroups: [resource.k8s.io], resources: [resourceclaims], verbs: [get]}
- {apiGroups: [resource.k8s.io], resources: [resourceclaims/status], verbs: [patch, update]}
- apiGroups: [resource.k8s.io]
  resources: [resourceclaims/driver]
  resourceNames: {{ toJson . }}
  verbs: ["arbitrary-node:patch", "arbitrary-node:update"]
{{- end -}}

{{/*
Reserves a driver for the attacher of this release. Takes (list $ DRIVER PATH), where PATH is the value that names the
attacher. Helm would also refuse the object of another release, but without saying what to do.
*/}}
{{- define "dragoman.attaching.reservation" -}}
{{- $root := first . }}
{{- $driver := index . 1 }}
{{- $name := printf "dragoman:attacher:%s" $driver }}
{{- $found := lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" $name }}
{{- $release := dig "metadata" "annotations" "meta.helm.sh/release-name" "" $found }}
{{- if and $release (not (include "dragoman.owns" (list $root $found))) }}
{{- $namespace := dig "metadata" "annotations" "meta.helm.sh/release-namespace" "" $found }}
{{- fail (printf "%s names an attacher for %s, but release %s in namespace %s already runs one, and a driver can have only one; remove it from that release first (docs/operate/driver-releases.md)" (last .) $driver $release $namespace) }}
{{- end }}
---
# This role allows nothing. It has the same name in every release, so Helm refuses a second attacher for the driver.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "dragoman.clusterMetadata" (list $root $name) }}
{{- end -}}
