{{- /*
CRDs are templates and not in crds/, because helm never upgrades what is there. The files are generated from the Rust
types. They are passed on as text: through fromYaml and toYaml their large integers would become floats.
*/ -}}
{{- if .Values.crds.enabled }}
{{- $foreign := include "quartet.foreignCrds" . | splitList " " }}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
{{- $text := $.Files.Get $path }}
{{- $metadata := (fromYaml (include "quartet.withoutSchemas" $text)).metadata }}
{{- if or $metadata.annotations $metadata.labels }}
{{- fail (printf "%s has annotations or labels of its own: this template would write them twice" $path) }}
{{- end }}
{{- if not (has $metadata.name $foreign) }}
{{- $added := include "quartet.labels" $ | nindent 4 | printf "  labels:%s" }}
{{- if $.Values.crds.keep }}
{{- /* Deleting a CRD deletes its resources. Helm's annotation does not stop the pruning of Argo CD and Flux. */}}
{{- $kept := dict
  "helm.sh/resource-policy" "keep"
  "argocd.argoproj.io/sync-options" "Prune=false,Delete=false"
  "kustomize.toolkit.fluxcd.io/prune" "disabled" }}
{{- $added = toYaml $kept | nindent 4 | printf "%s\n  annotations:%s" $added }}
{{- end }}
---
{{ regexReplaceAllLiteral "(?m)^metadata:$" ($text | trimPrefix "---\n") (printf "metadata:\n%s" $added) }}
{{- end }}
{{- end }}
{{- end }}
