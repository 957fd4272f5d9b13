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
  {{- /* The operator of another release must not hide that this one is down. The ServiceMonitor adds both labels. */}}
  {{- if and (eq $rule.alert "QuartetOperatorInactive") $.Values.metrics.serviceMonitor.enabled }}
  {{- $service := printf "%s-metrics" (include "quartet.name" $) }}
  {{- $own := printf "quartet_leader{namespace=%q, service=%q}" $.Release.Namespace $service }}
  {{- $_ := set $rule "expr" (replace "quartet_leader" $own $rule.expr) }}
  {{- $_ := set $rule.labels "service" $service }}
  {{- end }}
  {{- if $runbooks }}
  {{- $_ := set $rule.annotations "runbook_url" (printf "%s#%s" $runbooks (lower $rule.alert)) }}
  {{- end }}
  {{- end }}
  {{- end }}
  {{- toYaml $alerts | nindent 2 }}
{{- end }}
