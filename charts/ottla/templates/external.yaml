{{- if .Values.external.enabled }}
{{- $name := include "ottla.name" . }}
{{- $external := .Values.external }}
{{- $first := int $external.firstNodePort -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-external
  {{- include "ottla.metadata" . | nindent 2 }}
  annotations: {{ toJson $external.annotations | replace "{pod}" $name }}
spec:
  type: {{ $external.type }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: { app: {{ $name | quote }} }
  ports:
    # A port that is selected by name leads only to the pods that have the listener already.
    - { name: kafka, port: 9094, targetPort: external{{ if $first }}, nodePort: {{ $first }}{{ end }} }
    - { name: http, port: 8080{{ if $first }}, nodePort: {{ add1 $first }}{{ end }} }

{{- /* A pod that is scaled away serves until its replicas have moved, so its Service stays until the next upgrade. */}}
{{- $pods := dict }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
  {{- $_ := set $pods .metadata.name true }}
{{- end }}
{{- range $ordinal := until 100 }}
{{- $pod := printf "%s-%d" $name $ordinal }}
{{- if or (lt $ordinal (int $.Values.replicas)) (hasKey $pods $pod) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-external
  {{- include "ottla.metadata" $ | nindent 2 }}
  annotations: {{ toJson $external.annotations | replace "{pod}" $pod }}
spec:
  type: {{ $external.type }}
  {{- with $external.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  # A broker can lead partitions before it is ready, and while it is leaving.
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: {{ $pod }} }
  ports:
    - { name: kafka, port: 9094{{ if $first }}, nodePort: {{ add $first 2 $ordinal }}{{ end }} }
{{- end }}
{{- end }}
{{- end }}
