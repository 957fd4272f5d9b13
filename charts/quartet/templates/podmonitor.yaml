{{- if .Values.metrics.podMonitor.enabled }}
{{- $monitor := .Values.metrics.podMonitor }}
{{- range $namespace := default (list .Release.Namespace) $monitor.namespaces }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "quartet.name" $ }}-members
  namespace: {{ $namespace | quote }}
  labels:
    {{- include "quartet.labels" $ | nindent 4 }}
    {{- with $monitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  namespaceSelector:
    {{- if $monitor.namespaces }}
    matchNames: [{{ $namespace | quote }}]
    {{- else if $.Values.watchNamespace }}
    matchNames: [{{ $.Values.watchNamespace | quote }}]
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchLabels: {app.kubernetes.io/managed-by: quartet}
  podMetricsEndpoints:
    {{- range $port := list "http" "checks" }}
    - port: {{ $port }}
      path: /metrics
      interval: {{ $monitor.interval }}
      relabelings:
        {{- /* The API server adds the default action, and Argo CD would report that as a difference for ever. */}}
        - {action: replace, sourceLabels: [__meta_kubernetes_pod_label_app_kubernetes_io_instance], targetLabel: resource}
    {{- end }}
{{- end }}
{{- end }}
