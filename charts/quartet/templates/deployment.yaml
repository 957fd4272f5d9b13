apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "quartet.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quartet.labels" . | nindent 4 }}
  {{- with include "quartet.foreignCrds" . }}
  annotations:
    quartet.dev/foreign-crds: {{ . }}
  {{- end }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {{- include "quartet.selectorLabels" . | nindent 6 }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 1, maxSurge: 1}
  template:
    metadata:
      labels:
        {{- include "quartet.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        kubectl.kubernetes.io/default-container: operator
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "quartet.serviceAccount" . }}
      automountServiceAccountToken: true
      # Time to finish current reconciliations and to release the Lease.
      terminationGracePeriodSeconds: 30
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
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "quartet.selectorLabels" . | nindent 20 }}
            - weight: 50
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {{- include "quartet.selectorLabels" . | nindent 20 }}
        {{- end }}
      securityContext: {{- include "quartet.podSecurity" . | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "quartet.image" (list . .Values.image.operator) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [run]
          # Shows the last log lines in `kubectl describe pod`.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: QUARTET_NAMESPACE
              value: {{ .Values.watchNamespace | quote }}
            - name: QUARTET_NODE_IMAGE
              value: {{ include "quartet.image" (list . .Values.image.node) | quote }}
            - name: QUARTET_MARIADB_IMAGE
              value: {{ include "quartet.serverImage" (list . .Values.image.mariadb) | quote }}
            - name: QUARTET_HAPROXY_IMAGE
              value: {{ include "quartet.serverImage" (list . .Values.image.haproxy) | quote }}
            - name: QUARTET_POSTGRES_IMAGE
              value: {{ include "quartet.serverImage" (list . .Values.image.postgres) | quote }}
            - name: QUARTET_MARIADB_11_8_IMAGE
              value: {{ include "quartet.newerServerImage" (list . "mariadb" "11.8") | quote }}
            - name: QUARTET_POSTGRES_17_IMAGE
              value: {{ include "quartet.newerServerImage" (list . "postgres" "17") | quote }}
            - name: QUARTET_POSTGRES_18_IMAGE
              value: {{ include "quartet.newerServerImage" (list . "postgres" "18") | quote }}
            - name: QUARTET_IMAGE_PULL_POLICY
              value: {{ .Values.image.pullPolicy }}
            - name: QUARTET_USER_IDS
              value: {{ .Values.userIds | default "auto" }}
            - name: QUARTET_CONCURRENCY
              value: {{ .Values.concurrency | quote }}
            - name: QUARTET_MAX_CONCURRENT_UPDATES
              value: {{ dig "maxConcurrent" 3 (.Values.updates | default dict) | quote }}
            - name: QUARTET_LOG_FORMAT
              value: {{ .Values.log.format }}
            - name: QUARTET_LOG
              value: {{ .Values.log.level | quote }}
            - name: QUARTET_LEASE
              value: {{ include "quartet.name" . }}
            {{- if .Values.console.enabled }}
            {{- include "quartet.consoleEnv" . | nindent 12 }}
            {{- end }}
            - name: QUARTET_POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: QUARTET_POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: http, containerPort: 8080, protocol: TCP}
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          {{- with .Values.resources }}
          resources: {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
