{{- define "ottla.name" -}}
{{ .Values.name | default .Release.Name }}
{{- end }}

{{/* The metadata that all namespaced objects share, besides their names. */}}
{{- define "ottla.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels: { app: {{ include "ottla.name" . | quote }} }
{{- end }}

{{- define "ottla.secretName" -}}
{{ .Values.security.secretName | default (print (include "ottla.name" .) (ternary "-tls" "" .Values.security.enabled)) }}
{{- end }}

{{/* The Secret that cert-manager fills. Takes a list of the root context and a node id. */}}
{{- define "ottla.nodeSecretName" -}}
{{ include "ottla.name" (first .) }}-node-{{ int (last .) }}
{{- end }}
