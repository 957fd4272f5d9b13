{{- /* Exactly what the operator calls; no wildcard. One rule per line of its work, so that a review can tie each to code. */ -}}
{{- define "quartet.namespacedRules" -}}
# The operator changes only the status of resources.
- apiGroups: [quartet.dev]
  resources: [{{ include "quartet.kinds" (list . "") }}]
  verbs: [get, list, watch]
- apiGroups: [quartet.dev]
  resources: [{{ include "quartet.kinds" (list . "/status") }}]
  verbs: [patch]
# Required for owner references that block deletion.
- apiGroups: [quartet.dev]
  resources: [{{ include "quartet.kinds" (list . "/finalizers") }}]
  verbs: [update]
# Objects that the operator creates, watches and restores.
- apiGroups: [apps]
  resources: [statefulsets, deployments]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [services, configmaps, secrets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch, create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch, create, patch, delete]
# Accepted specs. They are only created and deleted.
- apiGroups: [apps]
  resources: [controllerrevisions]
  verbs: [get, list, watch, create, delete]
# Created by the StatefulSet controller. The operator restarts, labels, expands and deletes them.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, patch, delete]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [get, list, watch, patch, delete]
# To check that a pod can return before it is stopped. Pods are created only as dry runs.
- apiGroups: [""]
  resources: [pods]
  verbs: [create]
- apiGroups: [""]
  resources: [resourcequotas]
  verbs: [list]
# To check that the pods' account exists. Its UID tells a cluster from a restored copy.
- apiGroups: [""]
  resources: [serviceaccounts]
  verbs: [get, list, watch]
# Warnings about missing and pending pods are copied to the status.
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, list]
{{- end -}}
{{- define "quartet.clusterRules" -}}
# To check that a StorageClass exists and allows expansion.
- apiGroups: [storage.k8s.io]
  resources: [storageclasses]
  verbs: [list, watch]
# To check that a PriorityClass exists.
- apiGroups: [scheduling.k8s.io]
  resources: [priorityclasses]
  verbs: [get]
# To read the zones of members.
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list, watch]
{{- end -}}
{{- if .Values.rbac.create }}
{{- $name := include "quartet.name" . }}
{{- /* Releases of one name, each for its own namespace, do not share what is the whole cluster's. */}}
{{- $global := ternary (printf "%s-%s" $name .Release.Namespace) $name (ne .Values.watchNamespace "") }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $global }}
  labels: {{- include "quartet.labels" . | nindent 4 }}
rules:
  {{- include "quartet.clusterRules" . | nindent 2 }}
  {{- if not .Values.watchNamespace }}
  {{- include "quartet.namespacedRules" . | nindent 2 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $global }}
  labels: {{- include "quartet.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $global }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "quartet.serviceAccount" . }}, namespace: {{ .Release.Namespace }}}
{{- with .Values.watchNamespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ . }}
  labels: {{- include "quartet.labels" $ | nindent 4 }}
rules:
  {{- include "quartet.namespacedRules" $ | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ . }}
  labels: {{- include "quartet.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ include "quartet.serviceAccount" $ }}, namespace: {{ $.Release.Namespace }}}
{{- end }}
---
# Leader election, only in the operator's namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-leader
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quartet.labels" . | nindent 4 }}
rules:
  # Create cannot be restricted by name.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ $name }}]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-leader
  namespace: {{ .Release.Namespace }}
  labels: {{- include "quartet.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-leader}
subjects:
  - {kind: ServiceAccount, name: {{ include "quartet.serviceAccount" . }}, namespace: {{ .Release.Namespace }}}
{{- end }}
