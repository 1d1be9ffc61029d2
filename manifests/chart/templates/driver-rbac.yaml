{{- if .Values.driver.enabled }}
{{- $name := printf "%s-driver" (include "dragoman.fullname" .) }}
{{- $driver := include "dragoman.driverName" . }}
apiVersion: v1
kind: ServiceAccount
{{ include "dragoman.metadata" (list . $name) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "dragoman.clusterMetadata" (list . $name) }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
  - {apiGroups: [resource.k8s.io], resources: [resourceclaims], verbs: [get, list]}
  - {apiGroups: [resource.k8s.io], resources: [resourceslices], verbs: [get, list, watch, create, update, delete]}
  # The resources of dragoman.internal do not exist. The admission policy asks for these permissions.
  - {apiGroups: [dragoman.internal], resources: [policies], resourceNames: [driver], verbs: [obey]}
  - {apiGroups: [dragoman.internal], resources: [drivers], resourceNames: [{{ quote $driver }}], verbs: [publish]}
  {{- if .Values.driver.allowOtherPoolNames }}
  - {apiGroups: [dragoman.internal], resources: [pools], verbs: [publish]}
  {{- end }}
  {{- if or .Values.driver.allowConditions .Values.driver.allowDeviceStatus }}
  - {apiGroups: [resource.k8s.io], resources: [resourceclaims/status], verbs: [patch, update]}
  - apiGroups: [resource.k8s.io]
    resources: [resourceclaims/driver]
    resourceNames: [{{ quote $driver }}]
    verbs: ["associated-node:patch", "associated-node:update"]
  {{- end }}
  {{- with .Values.driver.extraRules }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
{{ include "dragoman.clusterMetadata" (list . $name) }}
{{ include "dragoman.binds" (list . "ClusterRole" $name $name) }}
{{- $events := printf "%s-events" $name }}
---
# Events about the Node are created in the namespace default.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "dragoman.clusterMetadata" (list . $events) }}
  namespace: default
rules:
  - {apiGroups: [events.k8s.io], resources: [events], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "dragoman.clusterMetadata" (list . $events) }}
  namespace: default
{{ include "dragoman.binds" (list . "Role" $events $name) }}
{{- if eq .Values.distribution "openshift" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "dragoman.metadata" (list . (printf "%s-scc" $name)) }}
{{ include "dragoman.binds" (list . "ClusterRole" "system:openshift:scc:privileged" $name) }}
{{- end }}
{{- $policy := .Files.Get "files/driver-admission.yaml" | replace "dragoman-driver" $name }}
{{- include "dragoman.objects" (list . ($policy | replace "install components/other-pool-names" "set driver.allowOtherPoolNames") nil) }}
{{- end }}
