{{- $name := include "ottla.name" . }}
{{- $labels := merge (dict) .Values.prometheus.labels (dict "app" $name) }}
{{- if .Values.prometheus.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec:
  selector:
    matchLabels: { app: {{ $name | quote }} }
  podMetricsEndpoints:
    - port: http
      {{- if ne (include "ottla.certificates" .) "none" }}
      scheme: https
      tlsConfig:
        # Prometheus connects to the address of a pod, which no certificate covers.
        serverName: node.ottla.internal
        ca:
          secret:
            key: ca.crt
            name: {{ include "ottla.caSecretName" . | quote }}
      {{- with .Values.prometheus.credentialsSecret }}
      basicAuth:
        username: { name: {{ quote . }}, key: username }
        password: { name: {{ quote . }}, key: password }
      {{- end }}
      {{- end }}
{{- end }}
{{- if .Values.prometheus.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ toJson $labels }}
spec:
  {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
