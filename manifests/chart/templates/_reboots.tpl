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
