{{- if .Values.operator.enabled }}
{{- $values := .Values.operator }}
{{- $name := printf "%s-operator" (include "dragoman.fullname" .) }}
apiVersion: v1
kind: ServiceAccount
{{ include "dragoman.metadata" (list . $name) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "dragoman.clusterMetadata" (list . $name) }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list, watch]}
  - {apiGroups: [""], resources: [pods/eviction], verbs: [create]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [list]}
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create]}
  - {apiGroups: [resource.k8s.io], resources: [resourceclaims], verbs: [list, watch]}
  - {apiGroups: [resource.k8s.io], resources: [resourceslices], verbs: [get, list, watch]}
  - {apiGroups: [resource.k8s.io], resources: [devicetaintrules], verbs: [get, list, watch, create, delete]}
  - {apiGroups: [dragoman.internal], resources: [devicemaintenances], verbs: [get, list, watch]}
  - {apiGroups: [dragoman.internal], resources: [devicemaintenances/status], verbs: [patch]}
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingadmissionpolicies]
    resourceNames: [dragoman-operator-own-rules]
    verbs: [get]
  # This resource does not exist. The admission policy applies to whoever has this permission.
  - {apiGroups: [dragoman.internal], resources: [policies], resourceNames: [operator], verbs: [obey]}
  {{- if ne $values.mode "observe" }}
  - {apiGroups: [resource.k8s.io], resources: [devicetaintrules/status], verbs: [patch]}
  {{- end }}
  {{- if $values.explainPendingAfter }}
  - {apiGroups: [""], resources: [nodes], verbs: [list]}
  {{- end }}
  - {apiGroups: [resource.k8s.io], resources: [deviceclasses], verbs: [list]}
  {{- if $values.allowPodDeletion }}
  - {apiGroups: [""], resources: [pods], verbs: [delete]}
  - {apiGroups: [""], resources: [pods/status], verbs: [patch]}
  {{- end }}
  {{- with $values.attachers }}
  {{- include "dragoman.attaching.rules" (keys . | sortAlpha) | nindent 2 }}
  {{- end }}
  {{- if $values.handlers }}
  # kopf stores its progress in annotations, and sends what a handler returns to the status.
  - {apiGroups: [resource.k8s.io], resources: [resourceclaims, resourceclaims/status], verbs: [patch]}
  # It notices new resources and namespaces, and posts Events.
  - {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [list, watch]}
  - {apiGroups: [""], resources: [namespaces], verbs: [list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  {{- end }}
  {{- with $values.extraRules }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
{{ include "dragoman.clusterMetadata" (list . $name) }}
{{ include "dragoman.binds" (list . "ClusterRole" $name $name) }}
{{- include "dragoman.lease" (list . $name "dragoman-operator") }}
{{- range $driver, $_ := $values.attachers }}
{{- include "dragoman.attaching.reservation" (list $ $driver "operator.attachers") }}
{{- end }}
{{- include "dragoman.objects" (list . (.Files.Get "files/device-viewer.yaml") nil) }}
{{- /* The policies have the same names in every release, so Helm refuses a second operator. */}}
{{- $policies := .Files.Get "files/admission.yaml" | replace ":dragoman-operator'" (printf ":%s'" $name) }}
{{- include "dragoman.objects" (list . ($policies | replace "only with components/operator-deleting" "only with operator.allowPodDeletion") nil) }}
{{- end }}
