{{- $name := include "ottla.name" . -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name | quote }}
  {{- include "ottla.metadata" . | nindent 2 }}
  {{- with .Values.serviceAccountAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name | quote }}
  {{- include "ottla.metadata" . | nindent 2 }}
rules:
  - { apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-state], verbs: [get, patch] }
  # A pod reads the size to tell a scale-down from a restart. Kustomize would not rename a StatefulSet that was named here.
  - { apiGroups: [apps], resources: [statefulsets/scale], verbs: [get] }
  {{- if .Values.external.enabled }}
  - { apiGroups: [""], resources: [services], verbs: [get] }
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name | quote }}
  {{- include "ottla.metadata" . | nindent 2 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name | quote }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name | quote }} }
{{- if .Values.zones.enabled }}
{{- $role := printf "ottla:%s:%s" .Release.Namespace $name | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
rules:
  - { apiGroups: [""], resources: [nodes], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }} }
subjects:
  - { kind: ServiceAccount, name: {{ $name | quote }}, namespace: {{ .Release.Namespace | quote }} }
{{- end }}
