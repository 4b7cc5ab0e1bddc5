{{- $name := include "ottla.name" . -}}
# The pods record the members of the cluster here, so that lost volumes start no second one. Like the volumes, it outlives the release.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-state
  {{- include "ottla.metadata" . | nindent 2 }}
  annotations: { helm.sh/resource-policy: keep }
{{- $certificates := include "ottla.certificates" . }}
{{- if and (eq $certificates "pods") (not .Values.security.secretName) }}
{{- if not (lookup "v1" "Secret" .Release.Namespace (include "ottla.secretName" .)) }}
  {{- /* The name of a CA is the id of its cluster. Nothing renews the CA, and every client has a copy, so it lasts a century. */}}
  {{- $cluster := include "ottla.clusterId" . | default uuidv4 }}
  {{- $key := genPrivateKey "ecdsa" }}
  {{- $ca := genCAWithKey $cluster 36500 $key }}
  {{- /* Ottla reads PKCS #8, which for P-256 is a constant header before Helm's SEC 1 key (RFC 5208, RFC 5915). */}}
  {{- $der := print (b64dec "MIGTAgEAMBMGByqGSM49AgEGCCqGSM49AwEHBHk=") (regexReplaceAll "-----[A-Z ]+-----|\\s" $key "" | b64dec) }}
  {{- $pem := printf "-----BEGIN PRIVATE KEY-----\n%s\n-----END PRIVATE KEY-----\n" (regexFindAll ".{1,64}" (b64enc $der) -1 | join "\n") }}
  {{- $login := print "admin:" (randAlphaNum 32) }}
  {{- $data := dict "cluster.id" (b64enc $cluster) "ca.crt" (b64enc $ca.Cert) "ca.key" (b64enc $pem) "admin.password" (b64enc $login) }}
---
# A hook is no part of the release's manifest, so a rollback cannot bring back a CA or a password that was replaced.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "ottla.secretName" . | quote }}
  {{- include "ottla.metadata" . | nindent 2 }}
  annotations: { helm.sh/hook: "pre-install,pre-upgrade", helm.sh/resource-policy: keep }
data: {{ toJson $data }}
{{- end }}
{{- else if and (eq $certificates "none") (not .Values.security.secretName) }}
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
