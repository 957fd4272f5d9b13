{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "quartet.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quartet.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "quartet.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  # Probes come from the pod's node, which NetworkPolicies always allow. An empty `from` would allow everybody.
  {{- with .Values.networkPolicy.metrics.from }}
  ingress:
    - from: {{- toYaml . | nindent 8 }}
      ports:
        - {port: 8080, protocol: TCP}
  {{- else }}
  ingress: []
  {{- end }}
  egress:
    - {{- with .Values.networkPolicy.apiServer.to }}
      to: {{- toYaml . | nindent 8 }}
      {{- end }}
      ports:
        {{- range .Values.networkPolicy.apiServer.ports }}
        - {port: {{ . }}, protocol: TCP}
        {{- end }}
    {{- include "quartet.dnsRule" . | nindent 4 }}
    # The members' port for the operator, in all watched namespaces.
    - to:
        - namespaceSelector:
            {{- if .Values.watchNamespace }}
            matchLabels:
              kubernetes.io/metadata.name: {{ .Values.watchNamespace }}
            {{- else }} {}
            {{- end }}
          podSelector:
            matchLabels:
              app.kubernetes.io/managed-by: quartet
      ports:
        - {port: 8199, protocol: TCP}
    {{- include "quartet.istiodRule" . | nindent 4 }}
{{- end }}
