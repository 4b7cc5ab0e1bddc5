{{- $name := include "ottla.name" . -}}
# The pods record the members of the cluster here, so that lost volumes start no second one. Like the volumes, it outlives the release.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-state
  {{- include "ottla.metadata" . | nindent 2 }}
  annotations: { helm.sh/resource-policy: keep }
{{- if not (or .Values.security.enabled .Values.security.secretName) }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace $name | dig "data" "cluster.secret" "" }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name | quote }}
  {{- include "ottla.metadata" . | nindent 2 }}
  annotations: { helm.sh/resource-policy: keep }
# `helm template` cannot read the existing value, and a node with a new one could not rejoin.
immutable: true
data:
  cluster.secret: {{ $existing | default (randAlphaNum 44 | b64enc) | quote }}
{{- end }}
