# docs/operate/kubernetes.md describes the procedures that use these values.

# The name of the StatefulSet, and the prefix of the other objects. The default is the name of the release.
name: ""

# The image from `ottla generate containerfile`, with the version of this chart.
image: ottla
# Kubernetes otherwise pulls an image without a tag even if it was loaded onto the node, as in kind or minikube.
imagePullPolicy: IfNotPresent
# The names of Secrets with registry credentials.
imagePullSecrets: []

# The number of brokers: 3 to 100, or 0 to stop the cluster.
replicas: 3

# A node sizes its caches and buffers by the memory limit. The memory request defaults to the limit.
resources:
  requests:
    cpu: 250m
  limits:
    memory: 2Gi

# The volume of each broker. Kubernetes refuses a change to these in an existing StatefulSet.
storage:
  size: 100Gi
  className: ""

# How a change reaches the pods. By default, Kubernetes restarts one at a time. `rollingUpdate: {partition: N}` updates only the
# pods from ordinal N on, and `type: OnDelete` only those that you delete.
updateStrategy: {}

# The time that a pod has to hand over its replicas in a scale-down. Other stops end within about three minutes.
# If Helm waits for a scale-down, as with --wait or --rollback-on-failure, give it as long with --timeout.
# If a Karpenter NodePool has a terminationGracePeriod, keep this well below it, or Karpenter ignores the disruption budget.
terminationGracePeriodSeconds: 86400

# Flags of `ottla server`, without the dashes. A list repeats its flag.
settings:
  safe-stop-wait-ms: 120000
  drain-ms: 5000

zones:
  # Makes each pod's zone its rack. This needs a ClusterRole that reads nodes.
  enabled: false
  # Turns the preference for an even spread into a requirement. A pod whose volume is in the wrong zone then stays pending.
  strict: false
  label: topology.kubernetes.io/zone

security:
  # Unset: TLS and a login, with a generated CA and password.
  # true:  TLS and a login, with your own certificates, unless generateCertificates is true.
  # false: neither, so every client that can connect is an administrator.
  enabled: null
  # Lets each pod issue and renew its certificate with the CA in the Secret. This is the default while `enabled` is unset.
  generateCertificates: null
  # An existing Secret, which has:
  #   ca.crt, ca.key and admin.password for generated certificates. By default, the chart generates NAME-security.
  #   ca.crt, admin.password, node-ID.crt and node-ID.key for your own certificates. The default is NAME-tls.
  #   cluster.secret for an unsecured cluster. By default, the chart generates NAME.
  secretName: ""
  # Further names for generated certificates and those of cert-manager, besides the names of the Services and of `external`.
  dnsNames: []
  certManager:
    # Requests the node certificates from cert-manager. The Secret above then needs only admin.password.
    enabled: false
    # A private CA for this cluster alone: anyone who gets a certificate from it can choose a user name.
    # Its key must never change. Without a name, the chart creates such a CA.
    issuerRef:
      name: ""
      kind: Issuer
    # 32 random hexadecimal digits for a new cluster, or the id from `ottla cluster info`. It can never change.
    clusterId: ""
    # The node ids that get a certificate. A pod's first id is its ordinal plus one, and each later one is 100 higher.
    nodeIds: [1, 2, 3, 4, 5, 101, 102, 103, 104, 105]
    # Adds to security.dnsNames.
    dnsNames: []
    clusterDomain: cluster.local

# Access from outside the Kubernetes cluster: the Service NAME-external for bootstrapping and HTTP, and one for each broker.
external:
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # The name that a broker advertises, in which {pod} stands for the name of its pod. TLS requires it.
  # The default is the address of the pod's machine, or of its load balancer.
  host: ""
  # The name of NAME-external, if it differs from `host`.
  bootstrapHost: ""
  # Fixes the node ports: this one for bootstrapping, the next for HTTP, and the following for the brokers. With 0, Kubernetes chooses.
  firstNodePort: 0
  # Annotations of the Services. In a value, {pod} stands for the name of the pod, or for NAME on the Service NAME-external.
  annotations: {}
  loadBalancerSourceRanges: []
  # Allows access from outside without security.
  allowInsecure: false

prometheus:
  # Adds the prometheus.io annotations to the pods.
  annotations: true
  # These two create objects of the Prometheus operator.
  podMonitor: false
  rules: false
  # Labels by which the operator selects those objects.
  labels: {}
  # A Secret with `username` and `password`, with which the PodMonitor logs in to a secured cluster.
  credentialsSecret: ""

# On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# Allows at most one broker on a machine. Otherwise that is only a preference.
onePodPerMachine: false
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
serviceAccountAnnotations: {}

# Additions to the container, such as the credentials of a tier location.
env: []
envFrom: []
volumes: []
volumeMounts: []
