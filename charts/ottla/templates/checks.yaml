{{- /* Refuses values that would not work or would endanger data. This file creates no object. */}}
{{- $name := include "ottla.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $security := .Values.security }}
{{- $allowsPlaintext := or (not $security.enabled) (eq (toString (get .Values.settings "allow-plaintext")) "true") }}
{{- $roster := (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-state")).data | default dict }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}

{{- if not (regexMatch "^[a-z]([a-z0-9-]{0,48}[a-z0-9])?$" $name) }}
  {{- fail (printf "the name %q must start with a letter and have at most 50 lower-case letters, digits and dashes; set `name`" $name) }}
{{- end }}
{{- if has $replicas (list 1 2) }}
  {{- fail "replicas must be at least 3, or 0 to stop the cluster; `ottla dev` runs a single node for tests" }}
{{- end }}
{{- if hasKey .Values.podLabels "app" }}
  {{- fail "podLabels cannot change the label app, which selects the pods" }}
{{- end }}
{{- range list "node-id" "data" "initial" "join" "http" "kafka" "peer" "advertise-http" "advertise-kafka" "advertise-peer" "secure" }}
  {{- if hasKey $.Values.settings . }}
    {{- fail (printf "settings.%s cannot be set, because each pod derives it" .) }}
  {{- end }}
{{- end }}

{{- if eq (toString (get .Values.settings "require-client-certificates")) "true" }}
  {{- fail "settings.require-client-certificates would fail the probes, because the kubelet has no certificate" }}
{{- end }}

{{- if dig "spec" "replicas" 0 $live }}
  {{- $containers := toJson $live.spec.template.spec.containers }}
  {{- $wasSecure := contains "--secure" $containers }}
  {{- $allowedPlaintext := or (not $wasSecure) (contains "--allow-plaintext=true" $containers) }}
  {{- if and (ne $wasSecure $security.enabled) (not (and $allowedPlaintext $allowsPlaintext)) }}
    {{- fail (printf "the running cluster has security.enabled=%t, and restarted pods could not reach the others; keep the value, or see docs/operate/kubernetes.md#tls-and-authentication" $wasSecure) }}
  {{- end }}
{{- end }}

{{- if .Values.external.enabled }}
  {{- if and $allowsPlaintext (not .Values.external.allowInsecure) }}
    {{- fail "external.enabled would make every outside client an administrator; set security.enabled, or external.allowInsecure" }}
  {{- end }}
  {{- if and $security.enabled (not .Values.external.host) }}
    {{- fail "external.host must be a name that the certificates cover" }}
  {{- end }}
  {{- if and (eq .Values.external.type "LoadBalancer") .Values.external.host (not (contains "{pod}" .Values.external.host)) }}
    {{- fail "external.host must contain {pod}, because each broker has its own load balancer" }}
  {{- end }}
{{- end }}

{{- if $security.certManager.enabled }}
  {{- if not (and $security.enabled $security.certManager.clusterId $security.certManager.issuerRef.name) }}
    {{- fail "security.certManager needs security.enabled, a clusterId and issuerRef.name" }}
  {{- end }}
  {{- $cluster := get $roster "node-1.joined" }}
  {{- if and $cluster (ne (replace "-" "" $cluster) (replace "-" "" $security.certManager.clusterId | lower)) }}
    {{- fail (printf "security.certManager.clusterId must be %s, which is the id of the existing cluster" $cluster) }}
  {{- end }}
  {{- $served := list }}
  {{- range $security.certManager.nodeIds }}
    {{- $served = append $served (int (mod (sub . 1) 100)) }}
  {{- end }}
  {{- range until $replicas }}
    {{- if not (has . $served) }}
      {{- fail (printf "security.certManager.nodeIds has no id for the pod %s-%d; add %d" $name . (add1 .)) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if and .Values.prometheus.podMonitor $security.enabled (not .Values.prometheus.credentialsSecret) }}
  {{- if ne (toString (get .Values.settings "public-metrics")) "true" }}
    {{- fail "the PodMonitor of a secured cluster needs prometheus.credentialsSecret, or settings.public-metrics" }}
  {{- end }}
{{- end }}

{{- /* A pod hands over its replicas when it is deleted, which it can do only if it runs. */}}
{{- if $replicas }}
  {{- $current := dig "spec" "replicas" 0 $live | int }}
  {{- range $ordinal := untilStep $replicas 100 1 }}
    {{- $podName := printf "%s-%d" $name $ordinal }}
    {{- $node := get $roster $podName | default (add1 $ordinal) | toString | trim }}
    {{- $isMember := and (hasKey $roster (printf "node-%s.joined" $node)) (not (hasKey $roster (printf "node-%s.removed" $node))) }}
    {{- if or (lt $ordinal $current) (and $isMember (hasKey $roster $podName)) }}
      {{- $pod := lookup "v1" "Pod" $.Release.Namespace $podName }}
      {{- $isRunning := false }}
      {{- range dig "status" "containerStatuses" list $pod }}
        {{- if and (eq .name "ottla") .started }}
          {{- $isRunning = true }}
        {{- end }}
      {{- end }}
      {{- if and $isMember (not $isRunning) }}
        {{- fail (printf "replicas=%d would strand the replicas of broker %s, because %s is not running; start that pod, or run `ottla broker decommission %s --wait`" $replicas $node $podName $node) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
