{{- if .Values.metrics.alerts.enabled }}
{{- $runbooks := .Values.metrics.alerts.runbooks }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "quartet.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "quartet.labels" . | nindent 4 }}
    {{- with .Values.metrics.alerts.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- $alerts := .Files.Get "files/alerts.yaml" | fromYaml }}
  {{- range $group := $alerts.groups }}
  {{- range $rule := $group.rules }}
  {{- /* An absent series has no labels. */}}
  {{- if hasPrefix "absent(" $rule.expr }}
  {{- $_ := set $rule.labels "namespace" $.Release.Namespace }}
  {{- end }}
  {{- if $runbooks }}
  {{- $_ := set $rule.annotations "runbook_url" (printf "%s#%s" $runbooks (lower $rule.alert)) }}
  {{- end }}
  {{- end }}
  {{- end }}
  {{- toYaml $alerts | nindent 2 }}
{{- end }}
