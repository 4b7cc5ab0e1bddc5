{{- $name := include "ottla.name" . | quote }}
{{- $security := .Values.security }}
{{- $isSecure := ne (include "ottla.certificates" .) "none" }}
{{- $issuesCertificates := eq (include "ottla.certificates" .) "pods" }}
{{- $external := .Values.external }}
{{- $scheme := ternary "HTTPS" "HTTP" $isSecure }}
{{- $annotations := merge (dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "links,tmp") .Values.podAnnotations }}
{{- if $external.enabled }}
  {{- /* A pod reads its Service when it starts, so a change must restart it. */}}
  {{- $_ := set $annotations "ottla/external" (printf "%s %d" $external.type (int $external.firstNodePort)) }}
{{- end }}
{{- if .Values.prometheus.annotations }}
  {{- $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" "8080") }}
  {{- if $isSecure }}
    {{- $_ := set $annotations "prometheus.io/scheme" "https" }}
  {{- end }}
{{- end }}
{{- $resources := .Values.resources | default dict | deepCopy }}
{{- with dig "limits" "memory" "" $resources }}
  {{- $_ := merge $resources (dict "requests" (dict "memory" .)) }}
{{- end -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- include "ottla.metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: {{ $name }} }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "ottla.metadata" . | nindent 2 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.replicas }}
  # A broker becomes ready only together with a majority, so all pods must start at once.
  podManagementPolicy: Parallel
  {{- with .Values.updateStrategy }}
  updateStrategy: {{ toJson . }}
  {{- end }}
  selector:
    matchLabels: { app: {{ $name }} }
  # Nothing in the template depends on the number of pods, so scaling restarts none.
  template:
    metadata:
      labels: {{ merge (dict "app" (include "ottla.name" .)) .Values.podLabels | toJson }}
      annotations: {{ toJson $annotations }}
    spec:
      serviceAccountName: {{ $name }}
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      # As process 1, the node would miss a SIGTERM that precedes its handler, and run for the whole grace period.
      shareProcessNamespace: true
      enableServiceLinks: false
      securityContext: {{ toJson .Values.podSecurityContext }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
      {{- if $value }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- if .Values.onePodPerMachine }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: {{ $name }} }
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: {{ $name }} }
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: {{ .Values.zones.label | quote }}
          maxSkew: 1
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" .Values.zones.strict }}
          labelSelector:
            matchLabels: { app: {{ $name }} }
      containers:
        - name: ottla
          image: {{ .Values.image | quote }}
          imagePullPolicy: {{ .Values.imagePullPolicy }}
          {{- if $issuesCertificates }}
          command: [sh, -c, {{ .Files.Get "files/start.sh" | replace "$" "$$" | toJson }}, start, ottla, server]
          {{- else }}
          command: [ottla, server]
          {{- end }}
          args:
            - --pod=$(POD_NAME)
            {{- if $isSecure }}
            - --secure=/run/ottla
            {{- else }}
            - --cluster-secret-file=/etc/ottla/cluster.secret
            - --insecure
            {{- end }}
            {{- if .Values.zones.enabled }}
            - --pod-machine=$(MACHINE_NAME)
            - {{ print "--pod-rack-label=" .Values.zones.label | quote }}
            {{- end }}
            {{- if $external.enabled }}
            {{- $host := replace "{pod}" "$(POD_NAME)" $external.host }}
            - --pod-external-host={{ $host | default (ternary "$(MACHINE_IP)" "" (eq $external.type "NodePort")) }}
            {{- with $external.bootstrapHost | default $host }}
            - --http-host={{ . }}
            {{- end }}
            {{- end }}
            {{- range $flag, $values := .Values.settings }}
            {{- range ternary $values (list $values) (kindIs "slice" $values) }}
            {{- /* JSON prints a large number without an exponent, and $$ keeps the kubelet from expanding a text. */}}
            {{- if not (kindIs "invalid" .) }}
            - {{ printf "--%s=%s" $flag (ternary . (toJson .) (kindIs "string" .)) | replace "$" "$$" | toJson }}
            {{- end }}
            {{- end }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            {{- if .Values.zones.enabled }}
            - name: MACHINE_NAME
              valueFrom: { fieldRef: { fieldPath: spec.nodeName } }
            {{- end }}
            {{- if $external.enabled }}
            - name: MACHINE_IP
              valueFrom: { fieldRef: { fieldPath: status.hostIP } }
            {{- end }}
            - { name: OTTLA_DATA, value: /data }
            {{- if $issuesCertificates }}
            {{- $names := $security.dnsNames | default list }}
            {{- if $external.enabled }}
            {{- $names = concat $names (list (replace "{pod}" "$(POD_NAME)" $external.host) $external.bootstrapHost) }}
            {{- end }}
            - { name: CERTIFICATE_NAMES, value: {{ compact $names | uniq | join "+" | quote }} }
            {{- end }}
            {{- if $isSecure }}
            # These three let `kubectl exec` run commands as the administrator.
            - { name: OTTLA_SERVER, value: "https://localhost:8080" }
            - { name: OTTLA_CA, value: /run/ottla/ca.crt }
            - { name: OTTLA_CREDENTIALS, value: /etc/ottla/admin.password }
            {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          {{- with .Values.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          ports:
            - { name: http, containerPort: 8080 }
            - { name: kafka, containerPort: 9092 }
            - { name: peer, containerPort: 7001 }
            {{- if $external.enabled }}
            - { name: external, containerPort: 9094 }
            {{- end }}
          startupProbe:
            httpGet: { path: /livez, port: http, scheme: {{ $scheme }} }
            periodSeconds: 2
            failureThreshold: 150
            terminationGracePeriodSeconds: 180
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: {{ $scheme }} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 180
          # A rolling update stops the next pod as soon as this probe passes.
          readinessProbe:
            httpGet: { path: /readyz/caught-up, port: http, scheme: {{ $scheme }} }
            periodSeconds: 2
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources: {{ toJson $resources }}
          volumeMounts:
            - { name: data, mountPath: /data }
            {{- if $issuesCertificates }}
            - { name: keys, mountPath: /etc/ottla-security, readOnly: true }
            - { name: state, mountPath: /etc/ottla-state, readOnly: true }
            - { name: issued, mountPath: /etc/ottla }
            {{- else }}
            - { name: keys, mountPath: /etc/ottla, readOnly: true }
            {{- end }}
            - { name: links, mountPath: /run/ottla }
            # `ottla inspect` and `ottla recover` work on a temporary copy.
            - { name: tmp, mountPath: /tmp }
            {{- range .Values.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: keys
          projected:
            defaultMode: 0440
            sources:
              - secret: { name: {{ include "ottla.secretName" . | quote }} }
              {{- if $security.certManager.enabled }}
              {{- range $security.certManager.nodeIds }}
              - secret:
                  name: {{ include "ottla.nodeSecretName" (list $ .) }}
                  # A pod must start even if the certificate of another is missing.
                  optional: true
                  items:
                    - { key: tls.crt, path: node-{{ int . }}.crt }
                    - { key: tls.key, path: node-{{ int . }}.key }
                    - { key: ca.crt, path: node-{{ int . }}.ca.crt }
              {{- end }}
              {{- end }}
        {{- if $issuesCertificates }}
        - { name: state, configMap: { name: {{ include "ottla.name" . }}-state, optional: true } }
        # In memory, the keys reach no disk, and a full one cannot stop a renewal.
        - { name: issued, emptyDir: { medium: Memory } }
        {{- end }}
        - { name: links, emptyDir: {} }
        - { name: tmp, emptyDir: {} }
        {{- range .Values.volumes }}
        - {{ toJson . }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size | quote }} }
