{{- if .Values.console.enabled }}
{{- $name := include "quartet.console" . }}
{{- $secret := include "quartet.consoleSecret" . }}
{{- if not .Values.console.existingSecret }}
{{- /* Made once: an upgrade keeps what is there. */}}
{{- $data := dig "data" dict (lookup "v1" "Secret" .Release.Namespace $secret) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quartet.consoleLabels" . | nindent 4 }}
type: Opaque
data:
  token: {{ get $data "token" | default (randAlphaNum 32 | b64enc) }}
  key: {{ get $data "key" | default (randAlphaNum 64 | b64enc) }}
---
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quartet.consoleLabels" . | nindent 4 }}
  {{- with .Values.console.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.console.service.type }}
  selector: {{- include "quartet.consoleSelector" . | nindent 4 }}
  ports:
    - {name: http, port: 8080, targetPort: http, protocol: TCP}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quartet.consoleLabels" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quartet.consoleLabels" . | nindent 4 }}
spec:
  replicas: 1
  selector:
    matchLabels: {{- include "quartet.consoleSelector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "quartet.consoleLabels" . | nindent 8 }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext: {{- include "quartet.podSecurity" . | nindent 8 }}
      containers:
        - name: console
          image: {{ include "quartet.image" (list . .Values.image.operator) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [console]
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: QUARTET_NAMESPACE
              value: {{ .Values.watchNamespace | quote }}
            - name: QUARTET_CONSOLE_TOKEN_FILE
              value: /etc/quartet-console/token
            {{- include "quartet.consoleEnv" . | nindent 12 }}
            - name: QUARTET_CORS_ORIGIN
              value: {{ join "," .Values.console.corsOrigins | quote }}
            - name: QUARTET_LOG_FORMAT
              value: {{ .Values.log.format }}
          ports:
            - {name: http, containerPort: 8080, protocol: TCP}
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 3
          readinessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
          {{- with .Values.console.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: token, mountPath: /etc/quartet-console, readOnly: true}
      volumes:
        - name: token
          secret:
            secretName: {{ $secret }}
            items: [{key: token, path: token}]
{{- if .Values.rbac.create }}
{{- $scoped := ne .Values.watchNamespace "" }}
---
# The console can only read the resources, not Secrets or pods.
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ ternary "Role" "ClusterRole" $scoped }}
metadata:
  name: {{ $name }}
  {{- if $scoped }}
  namespace: {{ .Values.watchNamespace }}
  {{- end }}
  labels: {{- include "quartet.consoleLabels" . | nindent 4 }}
rules:
  - apiGroups: [quartet.dev]
    resources: [{{ include "quartet.kinds" (list . "") }}]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ ternary "RoleBinding" "ClusterRoleBinding" $scoped }}
metadata:
  name: {{ $name }}
  {{- if $scoped }}
  namespace: {{ .Values.watchNamespace }}
  {{- end }}
  labels: {{- include "quartet.consoleLabels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ ternary "Role" "ClusterRole" $scoped }}, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace }}}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quartet.consoleLabels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "quartet.consoleSelector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports:
        - {port: 8080, protocol: TCP}
  egress:
    - {{- with .Values.networkPolicy.apiServer.to }}
      to: {{- toYaml . | nindent 8 }}
      {{- end }}
      ports:
        {{- range .Values.networkPolicy.apiServer.ports }}
        - {port: {{ . }}, protocol: TCP}
        {{- end }}
    {{- include "quartet.dnsRule" . | nindent 4 }}
    # Ports for clients of members, proxies and routers.
    # The VPC CNI of EKS allows a Service's address only for labels that are in the Service's own selector.
    - to:
        {{- range list "synccluster" "storagecluster" "galeracluster" "shardeddatabase" }}
        - namespaceSelector: {}
          podSelector:
            matchLabels: {app.kubernetes.io/name: {{ . }}}
        {{- end }}
      ports:
        - {port: 8100, protocol: TCP}
        - {port: 8080, protocol: TCP}
        - {port: 9000, protocol: TCP}
        - {port: 3300, protocol: TCP}
        - {port: 3306, protocol: TCP}
        - {port: 5432, protocol: TCP}
        - {port: 8300, protocol: TCP}
    {{- include "quartet.istiodRule" . | nindent 4 }}
{{- end }}
{{- end }}
