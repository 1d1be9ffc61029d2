{{- if .Values.operator.enabled }}
{{- $values := .Values.operator }}
{{- $name := printf "%s-operator" (include "dragoman.fullname" .) }}
{{- $selector := dict "app.kubernetes.io/name" $name }}
{{- $mounts := $values.extraVolumeMounts | default list }}
{{- $volumes := $values.extraVolumes | default list }}
{{- with $values.handlers }}
{{- if regexMatch "^\\S+\\.py$" . }}
{{- fail (printf "operator.handlers is %q, the name of a file and not its content; use --set-file operator.handlers=%s" . .) }}
{{- end }}
{{- if gt (len .) 200000 }}
{{- fail (printf "operator.handlers has %d bytes, and the limit is 200000; put the code into an image of your own, and import it" (len .)) }}
{{- end }}
{{- /* The file is an annotation of the pod. A ConfigMap would change or vanish under the old pods in an upgrade. */}}
{{- $file := dict "path" "handlers.py" "fieldRef" (dict "fieldPath" "metadata.annotations['dragoman.internal/handlers']") }}
{{- $volumes = append $volumes (dict "name" "dragoman-handlers" "downwardAPI" (dict "items" (list $file))) }}
{{- $mounts = append $mounts (dict "name" "dragoman-handlers" "mountPath" "/etc/dragoman-handlers" "readOnly" true) }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
{{ include "dragoman.metadata" (list . $name $selector) }}
spec:
  replicas: {{ $values.replicas }}
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  strategy:
    type: RollingUpdate
    {{- if $values.handlers }}
    # A broken file leaves the old pods at work.
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
    {{- else }}
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
    {{- end }}
  template:
    metadata:
      labels:
        {{- merge dict $selector ($values.podLabels | default dict) (include "dragoman.podLabels" . | fromYaml) | toYaml | nindent 8 }}
      {{- if or $values.podAnnotations $values.handlers }}
      annotations:
        {{- with $values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- with $values.handlers }}
        dragoman.internal/handlers: {{ quote . }}
        {{- end }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "dragoman.placement" (list . $values) | nindent 6 }}
      terminationGracePeriodSeconds: 45
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- toYaml $selector | nindent 14 }}
      securityContext:
        {{- include "dragoman.nonRoot" . | nindent 8 }}
      containers:
        - name: operator
          image: {{ $values.image | default (include "dragoman.image" .) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [dra-operator]
          args:
            - --mode={{ $values.mode }}
            - --http-address=:8080
            {{- with $values.explainPendingAfter }}
            - --explain-pending-after={{ . }}
            {{- end }}
            {{- if $values.allocationMetrics }}
            - --allocation-metrics
            {{- end }}
            {{- range $driver, $attacher := $values.attachers }}
            - {{ printf "--attacher=%s=%s" $driver $attacher.name | quote }}
            {{- range $key, $value := $attacher.options }}
            - {{ printf "--attacher-option=%s:%s=%s" $driver $key (include "dragoman.text" $value) | quote }}
            {{- end }}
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
            {{- range $values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: DRA_OPERATOR_IDENTITY
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: DRA_OPERATOR_LEASE_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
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
            timeoutSeconds: 15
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
          {{- with $mounts }}
          volumeMounts:
            {{- toYaml . | nindent 12 }}
          {{- end }}
      {{- with $volumes }}
      volumes:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- /* The guard of a repair has this class if the operator has one of the system's. */}}
{{- if or (eq ($values.priorityClassName | default "") "dragoman-operator") ($values.repair).enabled }}
{{- include "dragoman.objects" (list . (.Files.Get "files/priorityclass.yaml") nil) }}
{{- end }}
---
# The operator would create it, but then an uninstall would leave it behind.
apiVersion: coordination.k8s.io/v1
kind: Lease
{{ include "dragoman.metadata" (list . "dragoman-operator") }}
{{- end }}
