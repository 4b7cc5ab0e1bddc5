{{- /* Refuses values that would not work or would endanger data. This file creates no object. */}}
{{- $name := include "ottla.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $security := .Values.security }}
{{- $certificates := include "ottla.certificates" . }}
{{- $isSecure := ne $certificates "none" }}
{{- $secret := include "ottla.secretName" . }}
{{- $secretData := (lookup "v1" "Secret" .Release.Namespace $secret).data | default dict }}
{{- $cluster := include "ottla.clusterId" . }}
{{- $allowsPlaintext := or (not $isSecure) (eq (toString (get .Values.settings "allow-plaintext")) "true") }}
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

{{- $containers := dig "spec" "template" "spec" "containers" list $live | toJson }}
{{- $wasSecure := contains "--secure" $containers }}
{{- $isChosen := or (kindIs "bool" $security.enabled) (kindIs "bool" $security.generateCertificates) }}
{{- if and $security.generateCertificates (ne $certificates "pods") }}
  {{- fail "security.generateCertificates excludes security.enabled=false and security.certManager" }}
{{- end }}
{{- if and $live (not $wasSecure) (not (kindIs "bool" $security.enabled)) }}
  {{- fail "the existing cluster has no TLS or login, and the default would lock its clients out; set security.enabled=false, or see docs/reference/deployment.md#securing-a-running-cluster" }}
{{- end }}
{{- if and $security.secretName (eq $certificates "pods") (not $isChosen) }}
  {{- fail "security.secretName needs security.enabled=false if the Secret has cluster.secret, security.enabled=true if it has node certificates, or security.generateCertificates=true if it has ca.key" }}
{{- end }}
{{- if and (contains "CERTIFICATE_NAMES" $containers) $isSecure (ne $certificates "pods") (not (kindIs "bool" $security.generateCertificates)) }}
  {{- fail "the pods generate their certificates, and these values would replace them; set security.generateCertificates=true to keep them, or see docs/reference/deployment.md#generated-certificates" }}
{{- end }}

{{- /* A generated CA and password must be those of the cluster on the volumes. */}}
{{- if and (eq $certificates "pods") (not $security.secretName) }}
  {{- /* A cluster returns a list even if it has no items. */}}
  {{- if not (lookup "apps/v1" "StatefulSet" .Release.Namespace "") }}
    {{- fail "without access to the cluster, as in `helm template` and Argo CD, each run would generate another CA and password; set security.generateCertificates=true and security.secretName (docs/operate/kubernetes.md#argo-cd-and-helm-template), or security.enabled=false for an unsecured cluster. For a preview, pass --dry-run=server" }}
  {{- end }}
  {{- $hasVolumes := or $cluster (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-0" $name)) }}
  {{- $isForeign := and $cluster (ne $cluster (get $secretData "cluster.id" | b64dec)) }}
  {{- $isBeingSecured := and $live (not $wasSecure) $cluster (not $secretData) }}
  {{- if and (or $isForeign (and $hasVolumes (not $secretData))) (not $isBeingSecured) }}
    {{- fail (printf "the volumes hold a cluster whose CA is not in the Secret %s; set security.enabled=false if it is unsecured, or security.enabled=true if it has your own certificates. Otherwise restore that Secret; see docs/reference/deployment.md#generated-certificates" $secret) }}
  {{- end }}
{{- end }}

{{- if dig "spec" "replicas" 0 $live }}
  {{- $allowedPlaintext := or (not $wasSecure) (contains "--allow-plaintext=true" $containers) }}
  {{- if and (ne $wasSecure $isSecure) (not (and $allowedPlaintext $allowsPlaintext)) }}
    {{- fail (printf "the running cluster has security.enabled=%t, and restarted pods could not reach the others; keep the value, or see docs/reference/deployment.md#securing-a-running-cluster" $wasSecure) }}
  {{- end }}
{{- end }}

{{- if .Values.external.enabled }}
  {{- if and $allowsPlaintext (not .Values.external.allowInsecure) }}
    {{- fail "external.enabled would make every outside client an administrator; require TLS, or set external.allowInsecure" }}
  {{- end }}
  {{- if and $isSecure (not .Values.external.host) }}
    {{- fail "external.host must be a name that the certificates cover" }}
  {{- end }}
  {{- if and (eq .Values.external.type "LoadBalancer") .Values.external.host (not (contains "{pod}" .Values.external.host)) }}
    {{- fail "external.host must contain {pod}, because each broker has its own load balancer" }}
  {{- end }}
{{- end }}

{{- if $security.certManager.enabled }}
  {{- if not (and $isSecure $security.certManager.clusterId) }}
    {{- fail "security.certManager needs a clusterId, and excludes security.enabled=false" }}
  {{- end }}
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

  {{- /* Without a shared ca.crt, a node trusts only the CA that came with its certificate, so that CA must not change. */}}
  {{- if and (not (hasKey $secretData "ca.crt")) (.Capabilities.APIVersions.Has "cert-manager.io/v1/Issuer") }}
    {{- $issuer := $security.certManager.issuerRef }}
    {{- $issuerName := $issuer.name | default (print $name "-authority") }}
    {{- $caSecret := "" }}
    {{- if and $issuer.name (eq ($issuer.kind | default "Issuer") "Issuer") }}
      {{- $caSecret = lookup "cert-manager.io/v1" "Issuer" .Release.Namespace $issuer.name | dig "spec" "ca" "secretName" "" }}
    {{- end }}
    {{- range (lookup "cert-manager.io/v1" "Certificate" .Release.Namespace "").items }}
      {{- $hours := dig "duration" "" .spec | regexFind "^[0-9]+h" | trimSuffix "h" | atoi }}
      {{- if and (eq .spec.secretName $caSecret) (or (lt $hours 8760) (ne (dig "privateKey" "rotationPolicy" "" .spec) "Never")) }}
        {{- fail (printf "a renewal of the CA would split the cluster; give the Certificate %s privateKey.rotationPolicy: Never and a duration of at least 8760h" .metadata.name) }}
      {{- end }}
      {{- $isOfNode := regexMatch (printf "^%s-node-[0-9]+$" $name) .metadata.name }}
      {{- if and $isOfNode (ne .spec.issuerRef.name $issuerName) }}
        {{- fail (printf "another issuer would split the cluster; set security.certManager.issuerRef.name=%s, or first put both CAs into ca.crt of the Secret %s and restart the pods" .spec.issuerRef.name $secret) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if and .Values.prometheus.podMonitor $isSecure (not .Values.prometheus.credentialsSecret) }}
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
