{{/* Name of the operator's objects. Labels can have 63 characters, and the longest suffix is -metrics. */}}
{{- define "quartet.name" -}}
{{- printf "%s-operator" (default .Release.Name .Values.nameOverride | trunc 45 | trimSuffix "-") -}}
{{- end -}}

{{/* Selector of the operator's pods. Must not change: the members' NetworkPolicies use the name label. */}}
{{- define "quartet.selectorLabels" -}}
app.kubernetes.io/name: quartet-operator
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "quartet.labels" -}}
{{ include "quartet.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/part-of: quartet
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{- define "quartet.console" -}}
{{- printf "%s-console" (default .Release.Name .Values.nameOverride | trunc 45 | trimSuffix "-") -}}
{{- end -}}

{{- define "quartet.consoleSecret" -}}
{{- default (include "quartet.console" .) .Values.console.existingSecret -}}
{{- end -}}

{{- define "quartet.consoleSelector" -}}
app.kubernetes.io/name: quartet-console
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "quartet.consoleLabels" -}}
{{ include "quartet.consoleSelector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/part-of: quartet
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* Arguments that the operator and the console share: the console's users in databases. */}}
{{- define "quartet.consoleEnv" -}}
- name: QUARTET_CONSOLE_KEY
  valueFrom: {secretKeyRef: {name: {{ include "quartet.consoleSecret" . }}, key: key}}
- name: QUARTET_CONSOLE_WRITE
  value: {{ .Values.console.write | quote }}
{{- end -}}

{{- define "quartet.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "quartet.name" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- required "serviceAccount.name is required when serviceAccount.create is false" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{/*
Image reference: (list . .Values.image.node). As for Docker, a repository begins with a registry if its first part has a dot or a
port, or is localhost.
*/}}
{{- define "quartet.image" -}}
{{- $root := index . 0 -}}{{- $image := index . 1 -}}
{{- if and $root.Values.image.registry (not (regexMatch "^([^/]*[.:][^/]*|localhost)/" $image.repository)) -}}
{{- trimSuffix "/" $root.Values.image.registry }}/
{{- end -}}
{{- printf "%s:%s" $image.repository (coalesce $image.tag $root.Values.image.tag $root.Chart.AppVersion) -}}
{{- end -}}

{{/*
image.serverTag, if these servers were built for the tag that is being installed. A value that is left from an earlier version must
not keep the servers on its images.
*/}}
{{- define "quartet.serverTag" -}}
{{- $serverTag := .Values.image.serverTag | default "" -}}
{{- if eq (regexReplaceAll "-servers-[0-9]+$" $serverTag "") (.Values.image.tag | default .Chart.AppVersion) -}}
{{- $serverTag -}}
{{- end -}}
{{- end -}}

{{/* Image reference of a server: (list . .Values.image.haproxy). */}}
{{- define "quartet.serverImage" -}}
{{- $root := index . 0 -}}{{- $image := index . 1 -}}
{{- $tag := $image.tag | default (include "quartet.serverTag" $root) -}}
{{- include "quartet.image" (list $root (dict "repository" $image.repository "tag" $tag)) -}}
{{- end -}}

{{/*
The image of a newer version of a server: (list . "postgres" "17"). A PostgreSQL image that is not of this release may contain all
versions, and has no images next to it.
*/}}
{{- define "quartet.newerServerImage" -}}
{{- $root := index . 0 -}}{{- $server := index . 1 -}}{{- $version := index . 2 -}}
{{- $images := $root.Values.image -}}
{{- $oldest := get $images $server -}}
{{- $own := get $images (print $server (replace "." "" $version)) | default dict -}}
{{- $name := print "quartet-" $server -}}
{{- $hasName := hasSuffix $name $oldest.repository -}}
{{- $hasTag := has ($oldest.tag | default "") (list "" (coalesce $images.operator.tag $images.tag $root.Chart.AppVersion)) -}}
{{- if or $own.repository $own.tag (and $hasName $hasTag) (ne $server "postgres") -}}
{{- $repository := $own.repository | default (printf "%s-%s" (ternary $oldest.repository $name $hasName) $version) -}}
{{- include "quartet.serverImage" (list $root (dict "repository" $repository "tag" ($own.tag | default (ternary $oldest.tag "" $hasTag)))) -}}
{{- else -}}
{{- include "quartet.serverImage" (list $root $oldest) -}}
{{- end -}}
{{- end -}}

{{/*
Names of existing CRDs that do not belong to this release, separated by spaces. Helm refuses to install over them, so the chart
omits them. An upgrade must not omit a CRD that the release has installed: Helm would delete it, with all resources of this kind. So
the deployment has an annotation with the omitted names, and upgrades omit only these.
*/}}
{{- define "quartet.foreignCrds" -}}
{{- $root := . -}}
{{- $foreign := list -}}
{{- $deployment := lookup "apps/v1" "Deployment" .Release.Namespace (include "quartet.name" .) -}}
{{- $before := dig "metadata" "annotations" "quartet.dev/foreign-crds" "" $deployment | splitList " " -}}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" -}}
{{- $name := (fromYaml (include "quartet.withoutSchemas" ($root.Files.Get $path))).metadata.name -}}
{{- $live := lookup "apiextensions.k8s.io/v1" "CustomResourceDefinition" "" $name -}}
{{- $marks := list
  (dig "metadata" "labels" "app.kubernetes.io/managed-by" "" $live)
  (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $live)
  (dig "metadata" "annotations" "meta.helm.sh/release-namespace" "" $live) -}}
{{- $ours := eq (join " " $marks) (printf "Helm %s %s" $root.Release.Name $root.Release.Namespace) -}}
{{- if and $live (not $ours) (or $root.Release.IsInstall (has $name $before)) -}}
{{- $foreign = append $foreign $name -}}
{{- end -}}
{{- end -}}
{{- join " " $foreign -}}
{{- end -}}

{{/*
The kinds as RBAC resources with a suffix: (list . "/status"). Kinds without this subresource are omitted.
*/}}
{{- define "quartet.kinds" -}}
{{- $root := index . 0 -}}{{- $suffix := index . 1 -}}
{{- $all := list -}}
{{- range $path, $_ := $root.Files.Glob "files/crds/*.yaml" -}}
{{- $spec := (fromYaml (include "quartet.withoutSchemas" ($root.Files.Get $path))).spec -}}
{{- $subresources := (first $spec.versions).subresources -}}
{{- if or (has $suffix (list "" "/finalizers")) (hasKey $subresources (trimPrefix "/" $suffix)) -}}
{{- $all = append $all (printf "%s%s" $spec.names.plural $suffix) -}}
{{- end -}}
{{- end -}}
{{- join ", " $all -}}
{{- end -}}

{{/* Security context of the chart's pods. Without IDs they run as the image's user, or as the one that the platform assigns. */}}
{{- define "quartet.podSecurity" -}}
runAsNonRoot: true
{{- if eq (.Values.userIds | default "auto") "image" }}
runAsUser: 65532
runAsGroup: 65532
{{- end }}
seccompProfile: {type: RuntimeDefault}
{{- end -}}

{{/* Egress rule for DNS. After `helm upgrade --reuse-values` there may be no ports. */}}
{{- define "quartet.dnsRule" -}}
- ports:
    {{- range .Values.networkPolicy.dns.ports | default (list 53 5353) }}
    - {port: {{ . }}, protocol: UDP}
    - {port: {{ . }}, protocol: TCP}
    {{- end }}
  {{- with .Values.networkPolicy.dns.to }}
  to: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end -}}

{{/* Istio's sidecar gets its settings and certificates from this port. */}}
{{- define "quartet.istiodRule" -}}
- to:
    - namespaceSelector: {}
      podSelector:
        matchLabels: {app: istiod}
  ports:
    - {port: 15012, protocol: TCP}
{{- end -}}

{{/*
The text of a CRD without its schemas. Parsing them would take most of the time of rendering.
*/}}
{{- define "quartet.withoutSchemas" -}}
{{- $parts := list -}}
{{- range splitList "\n    served:" . -}}
{{- $parts = append $parts (splitList "\n    schema:" . | first) -}}
{{- end -}}
{{- join "\n    served:" $parts -}}
{{- end -}}
