{{/*
Fails an upgrade that gives the driver another name while claims have devices of the old one. Nothing could unprepare
those claims, and the scheduler would take their hardware for free. Only such an upgrade lists the claims.
*/}}
{{- define "dragoman.checkRename" -}}
{{- if .Release.IsUpgrade -}}
{{- $new := include "dragoman.driverName" . -}}
{{- range $old := include "dragoman.installedDrivers" . | fromJsonArray -}}
  {{- if ne $old $new -}}
    {{- with include "dragoman.usersOfDriver" $old -}}
      {{- fail (printf `these values rename the driver %s to %s, but its devices are in use by %s.
Such pods would stay Terminating, and other pods could get their hardware.
Stop their workloads, delete any such claim that remains, and try again: docs/operate/troubleshooting.md#stop-the-workloads-of-a-driver
To keep the driver, restore driver.name and driver.profile. A driver for other hardware can be a second release.` $old $new .) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The driver names of the release's DaemonSet and publisher in the cluster, as a JSON array. */}}
{{- define "dragoman.installedDrivers" -}}
{{- $namespace := .Release.Namespace -}}
{{- $daemonSet := lookup "apps/v1" "DaemonSet" $namespace (printf "%s-driver" (include "dragoman.fullname" .)) -}}
{{- $publisher := lookup "apps/v1" "Deployment" $namespace (include "dragoman.partName" (list . "publisher")) -}}
{{- $workloads := list $daemonSet $publisher | compact -}}
{{- if not $workloads -}}
  {{- /* The new values may also change the names of these objects. */ -}}
  {{- range $kind := list "DaemonSet" "Deployment" -}}
    {{- range (lookup "apps/v1" $kind $namespace "").items -}}
      {{- if include "dragoman.isOfThisChart" (list $ .) }}{{ $workloads = append $workloads . }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $names := list -}}
{{- range $workload := $workloads -}}
  {{- $pod := $workload.spec.template.spec -}}
  {{- range $pod.volumes -}}
    {{- if and (eq $workload.kind "DaemonSet") (eq .name "plugin") .hostPath -}}
      {{- $names = append $names (base .hostPath.path) -}}
    {{- end -}}
  {{- end -}}
  {{- range $container := $pod.containers -}}
    {{- range $container.args -}}
      {{- if and (eq $container.name "publisher") (hasPrefix "--driver-name=" .) -}}
        {{- $names = append $names (trimPrefix "--driver-name=" .) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- uniq $names | toJson -}}
{{- end -}}

{{/*
"true" if the release has an object from this copy of the chart. A parent chart can have several copies, each with an
alias and a driver of its own. Takes (list $ OBJECT).
*/}}
{{- define "dragoman.isOfThisChart" -}}
{{- if include "dragoman.owns" . -}}
  {{- /* With the value standalone, objects lack this label. */ -}}
  {{- $label := get (last .).metadata.labels "helm.sh/chart" -}}
  {{- $pattern := printf `^%s-v?\d+\.\d+\.` (regexQuoteMeta (first .).Chart.Name) -}}
  {{- if or (not $label) (regexMatch $pattern $label) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* Names some of the pods that have devices of a driver, and claims that have them for no pod. Takes its name. */}}
{{- define "dragoman.usersOfDriver" -}}
{{- $driver := . -}}
{{- $pods := dict -}}
{{- $claims := dict -}}
{{- range $claim := (lookup "resource.k8s.io/v1" "ResourceClaim" "" "").items -}}
  {{- $hasDevice := false -}}
  {{- range ((($claim.status).allocation).devices).results -}}
    {{- if eq .driver $driver }}{{ $hasDevice = true }}{{ end -}}
  {{- end -}}
  {{- if $hasDevice -}}
    {{- $hasPod := false -}}
    {{- range $claim.status.reservedFor -}}
      {{- if eq .resource "pods" -}}
        {{- $hasPod = true -}}
        {{- $_ := set $pods (printf "pod %s/%s" $claim.metadata.namespace .name) true -}}
      {{- end -}}
    {{- end -}}
    {{- if not $hasPod -}}
      {{- $_ := set $claims (printf "claim %s/%s" $claim.metadata.namespace $claim.metadata.name) true -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- $users := concat (keys $pods | sortAlpha) (keys $claims | sortAlpha) -}}
{{- $most := 3 -}}
{{- if gt (len $users) $most -}}
  {{- printf "%s and %d more" (slice $users 0 $most | join ", ") (sub (len $users) $most) -}}
{{- else if $users -}}
  {{- join ", " $users -}}
{{- end -}}
{{- end -}}
