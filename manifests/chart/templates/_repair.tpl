{{/*
Fails an upgrade that turns reboot requests off while a node still has one. The operator could no longer withdraw it,
and node remediation would reboot the node again and again.
*/}}
{{- define "dragoman.checkReboots" -}}
{{- $repair := .Values.operator.repair | default dict -}}
{{- $isWanted := and .Values.operator.enabled $repair.enabled ($repair.reboots).enabled -}}
{{- if and .Release.IsUpgrade (not $isWanted) -}}
{{- $policy := lookup "admissionregistration.k8s.io/v1" "ValidatingAdmissionPolicy" "" "dragoman-operator-node-condition" -}}
{{- if include "dragoman.owns" (list . $policy) -}}
{{- range $node := (lookup "v1" "Node" "" "").items -}}
{{- range $node.status.conditions -}}
{{- if and (eq .type "DeviceNeedsReboot") (eq .status "True") -}}
{{- fail (printf `these values turn reboot requests off, but node %s has the condition DeviceNeedsReboot, which nothing would clear.
Set dryRun: true in all DeviceRepairPolicies, wait until the operator has withdrawn its requests, and try again.
If the operator does not run, remove the condition yourself:
  kubectl patch node %[1]s --subresource=status -p '{"status":{"conditions":[{"type":"DeviceNeedsReboot","$patch":"delete"}]}}'` $node.metadata.name) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
Fails an upgrade that turns repair off while a guard closes a node. Nothing would delete that pod for a day.
The operator's Deployment tells the namespace, because the new values may no longer name it.
*/}}
{{- define "dragoman.checkGuards" -}}
{{- $isWanted := and .Values.operator.enabled (.Values.operator.repair).enabled -}}
{{- if and .Release.IsUpgrade (not $isWanted) -}}
{{- $operator := lookup "apps/v1" "Deployment" .Release.Namespace (printf "%s-operator" (include "dragoman.fullname" .)) -}}
{{- range $container := dig "spec" "template" "spec" "containers" list $operator -}}
{{- range $argument := $container.args -}}
{{- if hasPrefix "--repair-namespace=" $argument -}}
{{- range (lookup "v1" "Pod" (trimPrefix "--repair-namespace=" $argument) "").items -}}
{{- $isGuard := eq (dig "metadata" "labels" "dragoman.internal/role" "" .) "guard" -}}
{{- $hasEnded := has (dig "status" "phase" "" .) (list "Succeeded" "Failed") -}}
{{- if and $isGuard (not $hasEnded) (not .metadata.deletionTimestamp) -}}
{{- fail (printf `these values turn repair off, but the guard %s/%s keeps new pods off node %s, and nothing would delete it.
Set dryRun: true in all DeviceRepairPolicies, wait until the operator has deleted its guards, and try again.
If the operator does not run, delete the guard yourself once no reset runs on that node:
  kubectl delete pod -n %[1]s %[2]s` .metadata.namespace .metadata.name .spec.nodeName) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
