# Three brokers, each with its own volume. Create the cluster secret before you apply this file:
#   head -c 32 /dev/urandom | base64 > cluster.secret
#   kubectl create secret generic ottla --from-file=cluster.secret
# Any client inside the Kubernetes cluster can use the brokers. To require TLS and a login, see docs/operate/security.md.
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
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ottla
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: ottla }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ottla
spec:
  serviceName: ottla
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: ottla }
  template:
    metadata:
      labels: { app: ottla }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8080"
    spec:
      terminationGracePeriodSeconds: 60
      securityContext: { runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001 }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { app: ottla }
      containers:
        - name: ottla
          image: ottla
          command: ["/bin/sh", "-c"]
          # Node ids start at 1. The id of a lost volume cannot be reused: start its replacement with a new --node-id and --join.
          args:
            - >-
              exec ottla server
              --node-id $((${HOSTNAME##*-} + 1))
              --advertise-http $HOSTNAME.ottla:8080
              --advertise-kafka $HOSTNAME.ottla:9092
              --advertise-peer $HOSTNAME.ottla:7001
              --initial 1=ottla-0.ottla:7001,2=ottla-1.ottla:7001,3=ottla-2.ottla:7001
              --cluster-secret-file /etc/ottla/cluster.secret
              --http-host '*.ottla'
              --drain-ms 5000
              --insecure
          ports:
            - { name: http, containerPort: 8080 }
            - { name: kafka, containerPort: 9092 }
            - { name: peer, containerPort: 7001 }
          startupProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources:
            requests: { cpu: "1", memory: 1Gi }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secret, mountPath: /etc/ottla, readOnly: true }
      volumes:
        - name: secret
          secret: { secretName: ottla, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 100Gi }
