{{/* What the three Deployments share. A PART is operator, publisher or attacher. */}}

{{/* The name of a part's objects, which is also the value of a label. Takes (list $ PART). */}}
{{- define "dragoman.partName" -}}
{{- $room := sub 62 (len (last .)) | int -}}
{{- printf "%s-%s" (include "dragoman.fullname" (first .) | trunc $room | trimSuffix "-") (last .) -}}
{{- end -}}

{{/* "true" if the release has this part, which can also be the driver. Takes (list $ PART). */}}
{{- define "dragoman.hasPart" -}}
{{- $values := get (first .).Values (last .) | default dict -}}
{{- if or $values.enabled (and (eq (last .) "attacher") $values.name) }}true{{ end -}}
{{- end -}}

{{/*
The values of the publisher or the attacher, with their defaults. Takes (list $ PART). It repeats those of values.yaml,
which `helm upgrade --reuse-values` ignores.
*/}}
{{- define "dragoman.partValues" -}}
{{- $values := get (first .).Values (last .) | default dict | deepCopy -}}
{{- $defaults := fromYaml `
replicas: 2
nodeSelector: {kubernetes.io/os: linux}
resources: {requests: {cpu: 20m, memory: 100Mi}, limits: {memory: 300Mi}}` -}}
{{- if eq (last .) "attacher" -}}
  {{- $_ := set $defaults "resources" (fromYaml "{requests: {cpu: 50m, memory: 200Mi}, limits: {memory: 700Mi}}") -}}
  {{- $_ = set $defaults "options" ((first .).Values.driver.options | default dict) -}}
{{- end -}}
{{- $_ := set $defaults "priorityClassName" (include "dragoman.partName" .) -}}
{{- range $key, $default := $defaults -}}
  {{- if kindIs "invalid" (index $values $key) }}{{ $_ = set $values $key $default }}{{ end -}}
{{- end -}}
{{- toYaml $values -}}
{{- end -}}

{{/* A class that preempts no pod. Takes (list $ NAME). */}}
{{- define "dragoman.priorityClass" -}}
{{- $text := (first .).Files.Get "files/priorityclass.yaml" | replace "dragoman-operator" (last .) -}}
{{- include "dragoman.objects" (list (first .) $text nil) -}}
{{- end -}}

{{/* The Lease of a Deployment's replicas, and their Role. Takes (list $ ACCOUNT LEASE), and optionally more rules. */}}
{{- define "dragoman.lease" -}}
{{- $root := first . }}
{{- $account := index . 1 }}
{{- $lease := index . 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "dragoman.metadata" (list $root $account) }}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [create]}
  - {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [{{ $lease }}], verbs: [get, update]}
  {{- range slice . 3 }}
  - {{ . }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "dragoman.metadata" (list $root $account) }}
{{ include "dragoman.binds" (list $root "Role" $account $account) }}
---
# The leader would create it, but then an uninstall would leave it behind.
apiVersion: coordination.k8s.io/v1
kind: Lease
{{ include "dragoman.metadata" (list $root $lease) }}
{{- end -}}

{{/*
A Deployment whose replicas elect a leader. Takes a dict:
  root, part, values    $, the PART and its values
  command, args         a list, and the YAML of a list
  fields                the variables that get a field of the pod, and its path
  grace, probeTimeout   the seconds for a stop, and for the liveness probe
  surges                whether an upgrade starts a new pod before it stops an old one
*/}}
{{- define "dragoman.deployment" -}}
{{- $root := .root }}
{{- $values := .values }}
{{- $name := include "dragoman.partName" (list $root .part) }}
{{- $selector := dict "app.kubernetes.io/name" $name }}
---
apiVersion: apps/v1
kind: Deployment
{{ include "dragoman.metadata" (list $root $name $selector) }}
spec:
  replicas: {{ $values.replicas }}
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  strategy:
    type: RollingUpdate
    {{- if .surges }}
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
    {{- else }}
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
    {{- end }}
  template:
    metadata:
      labels:
        {{- merge dict $selector ($values.podLabels | default dict) (include "dragoman.podLabels" $root | fromYaml) | toYaml | nindent 8 }}
      {{- with $values.podAnnotations }}
      annotations:
        {{- range $key, $value := . }}
        {{ quote $key }}: {{ quote $value }}
        {{- end }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "dragoman.placement" (list $root $values) | nindent 6 }}
      terminationGracePeriodSeconds: {{ .grace }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- toYaml $selector | nindent 14 }}
      securityContext:
        {{- include "dragoman.nonRoot" $root | nindent 8 }}
      containers:
        - name: {{ .part }}
          image: {{ $values.image | default (include "dragoman.image" $root) | quote }}
          imagePullPolicy: {{ $root.Values.image.pullPolicy }}
          {{- with .command }}
          command: {{ toJson . }}
          {{- end }}
          args:
            {{- trim .args | nindent 12 }}
            {{- range $values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            {{- range $variable, $field := .fields }}
            - name: {{ $variable }}
              valueFrom: {fieldRef: {fieldPath: {{ $field }}}}
            {{- end }}
            {{- with $values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: probes
              containerPort: 8080
          startupProbe:
            httpGet: {path: /healthz, port: probes}
            periodSeconds: 1
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /healthz, port: probes}
            periodSeconds: 20
            timeoutSeconds: {{ .probeTimeout }}
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: probes}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- toYaml $values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          {{- with $values.extraVolumeMounts }}
          volumeMounts:
            {{- toYaml . | nindent 12 }}
          {{- end }}
      {{- with $values.extraVolumes }}
      volumes:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end -}}

{{/* A Deployment of dra-operator. Takes the same dict, with only root, part, values, args and surges. */}}
{{- define "dragoman.operatorDeployment" -}}
{{- $fields := dict "DRA_OPERATOR_IDENTITY" "metadata.name" "DRA_OPERATOR_LEASE_NAMESPACE" "metadata.namespace" -}}
{{- $program := dict "command" (list "dra-operator") "fields" $fields "grace" 45 "probeTimeout" 15 -}}
{{- range $key, $value := . }}{{ $_ := set $program $key $value }}{{ end -}}
{{- include "dragoman.deployment" $program -}}
{{- end -}}
