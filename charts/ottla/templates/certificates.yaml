{{- if .Values.security.certManager.enabled }}
{{- $name := include "ottla.name" . }}
{{- $manager := .Values.security.certManager }}
{{- $namespace := .Release.Namespace }}
{{- $issuer := $manager.issuerRef }}
{{- if not $issuer.name }}
{{- $issuer = dict "name" (print $name "-authority") "kind" "Issuer" }}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  {{- include "ottla.metadata" . | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $issuer.name }}
  {{- include "ottla.metadata" . | nindent 2 }}
spec:
  secretName: {{ $issuer.name }}
  secretTemplate:
    labels: { app: {{ $name | quote }} }
  issuerRef: { name: {{ $name }}-self-signed, kind: Issuer }
  isCA: true
  commonName: {{ $manager.clusterId | quote }}
  # By default, cert-manager gives a CA a new key after 60 days, and nodes with different CAs reject each other.
  duration: 876000h
  privateKey: { algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Never }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $issuer.name }}
  {{- include "ottla.metadata" . | nindent 2 }}
spec:
  ca: { secretName: {{ $issuer.name }} }
{{- end }}
{{- range $node := $manager.nodeIds }}
{{- $pod := printf "%s-%d" $name (mod (sub $node 1) 100) }}
{{- $names := concat (list "node.ottla.internal" "localhost" "127.0.0.1") $manager.dnsNames ($.Values.security.dnsNames | default list) }}
{{- $names = append $names (printf "*.%s.%s.svc.%s" $name $namespace $manager.clusterDomain) }}
{{- range list "" (print "." $namespace) (print "." $namespace ".svc") (print "." $namespace ".svc." $manager.clusterDomain) }}
  {{- $names = append $names (print $name "-client" .) }}
{{- end }}
{{- $names = concat $names (list (replace "{pod}" $pod $.Values.external.host) $.Values.external.bootstrapHost) | compact | uniq }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "ottla.nodeSecretName" (list $ $node) }}
  {{- include "ottla.metadata" $ | nindent 2 }}
spec:
  secretName: {{ include "ottla.nodeSecretName" (list $ $node) }}
  secretTemplate:
    labels: { app: {{ $name | quote }} }
  issuerRef: {{ toJson $issuer }}
  commonName: node.ottla.internal
  privateKey: { algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always }
  usages: [digital signature, server auth, client auth]
  uris: ["ottla://{{ $manager.clusterId }}/node/{{ int $node }}"]
  dnsNames:
    {{- range $names }}
    {{- if not (regexMatch "^[0-9.]+$" .) }}
    - {{ quote . }}
    {{- end }}
    {{- end }}
  ipAddresses:
    {{- range $names }}
    {{- if regexMatch "^[0-9.]+$" . }}
    - {{ quote . }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
