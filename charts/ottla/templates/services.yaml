{{- $name := include "ottla.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name | quote }}
  {{- include "ottla.metadata" . | nindent 2 }}
spec:
  clusterIP: None
  # Brokers must be able to resolve each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app: {{ $name | quote }} }
  ports:
    - { name: http, port: 8080 }
    - { name: kafka, port: 9092 }
    - { name: peer, port: 7001 }
---
# The address for clients. It leads only to brokers that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-client
  {{- include "ottla.metadata" . | nindent 2 }}
spec:
  selector: { app: {{ $name | quote }} }
  ports:
    - { name: http, port: 8080 }
    - { name: kafka, port: 9092 }
