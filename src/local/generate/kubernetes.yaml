#if insecure
# Three brokers, each with its own volume. Create the cluster secret before you apply this file:
#   head -c 32 /dev/urandom | base64 > cluster.secret
#   kubectl create secret generic ottla --from-file=cluster.secret
# With --insecure, clients have all rights without a login. `ottla generate kubernetes --secure` requires TLS and a login.
#end
#if secure
# Three brokers, each with its own volume, that require TLS and a login. Create the Secret ottla-tls before you apply this
# file. It holds ca.crt, admin.password, node-ID.crt and node-ID.key for each node id, and ca.crl after a revocation.
#end
# The Helm chart creates the same objects, has options, and can generate certificates. docs/operate/kubernetes.md describes both.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ottla
  labels: { app: ottla }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: ottla
  labels: { app: ottla }
rules:
  - { apiGroups: [""], resources: [configmaps], resourceNames: [ottla-state], verbs: [get, patch] }
  # A pod reads the size to tell a scale-down from a restart. Kustomize would not rename a StatefulSet that was named here.
  - { apiGroups: [apps], resources: [statefulsets/scale], verbs: [get] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: ottla
  labels: { app: ottla }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: ottla }
subjects:
  - { kind: ServiceAccount, name: ottla }
---
# The pods record the members of the cluster here, so that lost volumes start no second one. Applying this file keeps the entries.
apiVersion: v1
kind: ConfigMap
metadata:
  name: ottla-state
  labels: { app: ottla }
---
apiVersion: v1
kind: Service
metadata:
  name: ottla
  labels: { app: ottla }
spec:
  clusterIP: None
  # Brokers must be able to resolve each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app: ottla }
  ports:
    - { name: http, port: 8080 }
    - { name: kafka, port: 9092 }
    - { name: peer, port: 7001 }
---
# The address for clients. It leads only to brokers that are ready.
apiVersion: v1
kind: Service
metadata:
  name: ottla-client
  labels: { app: ottla }
spec:
  selector: { app: ottla }
  ports:
    - { name: http, port: 8080 }
    - { name: kafka, port: 9092 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ottla
  labels: { app: ottla }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: ottla }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ottla
  labels: { app: ottla }
spec:
  serviceName: ottla
  replicas: 3
  # A broker becomes ready only together with a majority, so all pods must start at once.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: ottla }
  template:
    metadata:
      labels: { app: ottla }
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: links,tmp
        prometheus.io/scrape: "true"
        prometheus.io/port: "8080"
#if secure
        prometheus.io/scheme: https
#end
    spec:
      serviceAccountName: ottla
      # The time that a pod has to hand over its replicas in a scale-down. Other stops end within about three minutes.
      terminationGracePeriodSeconds: 86400
      # As process 1, the node would miss a SIGTERM that precedes its handler, and run for the whole grace period.
      shareProcessNamespace: true
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: ottla }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: ottla }
      containers:
        - name: ottla
          image: "{image}"
          # Kubernetes otherwise pulls an image without a tag even if it was loaded onto the node, as in kind or minikube.
          imagePullPolicy: IfNotPresent
          command: [ottla, server]
          args:
            # The node derives its id and its addresses from the name of its pod.
            - --pod=$(POD_NAME)
#if insecure
            - --cluster-secret-file=/etc/ottla/cluster.secret
            - --insecure
#end
#if secure
            - --secure=/run/ottla
#end
            - --drain-ms=5000
            - --safe-stop-wait-ms=120000
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: OTTLA_DATA, value: /data }
#if secure
            # These three let `kubectl exec` run commands as the administrator.
            - { name: OTTLA_SERVER, value: "https://localhost:8080" }
            - { name: OTTLA_CA, value: /run/ottla/ca.crt }
            - { name: OTTLA_CREDENTIALS, value: /etc/ottla/admin.password }
#end
          ports:
            - { name: http, containerPort: 8080 }
            - { name: kafka, containerPort: 9092 }
            - { name: peer, containerPort: 7001 }
          startupProbe:
            httpGet: { path: /livez, port: http, scheme: {scheme} }
            periodSeconds: 2
            failureThreshold: 150
            terminationGracePeriodSeconds: 180
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: {scheme} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 180
          # A rolling update stops the next pod as soon as this probe passes.
          readinessProbe:
            httpGet: { path: /readyz/caught-up, port: http, scheme: {scheme} }
            periodSeconds: 2
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources:
            requests: { cpu: 250m, memory: 2Gi }
            # The node sizes its caches and buffers by this limit.
            limits: { memory: 2Gi }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: keys, mountPath: /etc/ottla, readOnly: true }
            - { name: links, mountPath: /run/ottla }
            # `ottla inspect` and `ottla recover` work on a temporary copy.
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: keys
          projected:
            defaultMode: 0440
            sources:
#if insecure
              - secret: { name: ottla }
#end
#if secure
              - secret: { name: ottla-tls }
#end
        - { name: links, emptyDir: {} }
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 100Gi }
