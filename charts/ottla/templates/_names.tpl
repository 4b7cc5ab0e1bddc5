{{- define "ottla.name" -}}
{{ .Values.name | default .Release.Name }}
{{- end }}

{{/* The metadata that all namespaced objects share, besides their names. */}}
{{- define "ottla.metadata" -}}
namespace: {{ .Release.Namespace | quote }}
labels: { app: {{ include "ottla.name" . | quote }} }
{{- end }}

{{/* The source of the node certificates: pods, certManager or secret. It is none for an unsecured cluster. */}}
{{- define "ottla.certificates" -}}
{{- $security := .Values.security }}
{{- if eq (toString $security.enabled) "false" -}}
none
{{- else if $security.certManager.enabled -}}
certManager
{{- else if or $security.generateCertificates (not (or $security.enabled (kindIs "bool" $security.generateCertificates))) -}}
pods
{{- else -}}
secret
{{- end }}
{{- end }}

{{- define "ottla.secretName" -}}
{{- $suffixes := dict "none" "" "pods" "-security" "certManager" "-tls" "secret" "-tls" -}}
{{ .Values.security.secretName | default (print (include "ottla.name" .) (get $suffixes (include "ottla.certificates" .))) }}
{{- end }}

{{/* The Secret that cert-manager fills. Takes a list of the root context and a node id. */}}
{{- define "ottla.nodeSecretName" -}}
{{ include "ottla.name" (first .) }}-node-{{ int (last .) }}
{{- end }}

{{/* The Secret that has the ca.crt for clients. */}}
{{- define "ottla.caSecretName" -}}
{{- if .Values.security.certManager.enabled }}
{{- $shared := lookup "v1" "Secret" .Release.Namespace (include "ottla.secretName" .) | dig "data" "ca.crt" "" }}
{{- ternary (include "ottla.nodeSecretName" (list . (first .Values.security.certManager.nodeIds))) (include "ottla.secretName" .) (empty $shared) }}
{{- else }}
{{- include "ottla.secretName" . }}
{{- end }}
{{- end }}

{{/* The id of the cluster on the volumes, if there is one. */}}
{{- define "ottla.clusterId" -}}
{{ lookup "v1" "ConfigMap" .Release.Namespace (print (include "ottla.name" .) "-state") | dig "data" "node-1.joined" "" }}
{{- end }}
