#if insecure
# Three brokers, each with its own volume. Create the cluster secret before you apply this file:
#   head -c 32 /dev/urandom | base64 > cluster.secret
#   kubectl create secret generic ottla --from-file=cluster.secret
# Any client inside the Kubernetes cluster can use the brokers. `ottla generate kubernetes --secure` requires TLS and a login.
#end
#if secure
# Three brokers, each with its own volume, that require TLS and a login. Create the Secret ottla-tls before you apply this
# file. It holds ca.crt, admin.json, and node-ID.crt and node-ID.key for each node id, and ca.crl after a revocation.
#end
# docs/operate/kubernetes.md describes the setup, scaling, and how to replace a lost volume.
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
  # A broker becomes ready only together with a majority, so all pods must start at once.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: ottla }
  template:
    metadata:
      labels: { app: ottla }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8080"
#if secure
        prometheus.io/scheme: https
#end
    spec:
      # Covers --safe-stop-wait-ms, --drain-ms and the shutdown itself.
      terminationGracePeriodSeconds: 180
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
      containers:
        - name: ottla
          image: "{image}"
          # Kubernetes otherwise pulls an image without a tag even if it was loaded onto the node, as in kind or minikube.
          imagePullPolicy: IfNotPresent
          command: ["/bin/sh", "-c"]
          args:
            - |
              set -eu
              # The name of the headless Service, such as ottla.default.svc.cluster.local.
              domain=$(hostname -d)
              # The node id is the pod's ordinal plus one, unless the ConfigMap assigns the pod a new id.
              id=$((${HOSTNAME##*-} + 1))
              if [ -e "/etc/ottla-state/$HOSTNAME" ]; then id=$(cat "/etc/ottla-state/$HOSTNAME"); fi

              # The image listens only on IPv4. A pod with an IPv6 address listens on both families.
              case $(hostname -i) in
                *:*) export OTTLA_HTTP='[::]:8080' OTTLA_KAFKA='[::]:9092' OTTLA_PEER='[::]:7001' ;;
              esac

              # Nodes 1 to 3 bootstrap the cluster. Every other node joins it through their pods.
              initial= join=
              for ordinal in 0 1 2; do
                peer=ottla-$ordinal.$domain:7001
                initial=$initial,$((ordinal + 1))=$peer
                if [ "ottla-$ordinal" != "$HOSTNAME" ]; then join=$join,$peer; fi
              done
              cluster=--initial=${initial#,}
              if [ "$id" -gt 3 ] || [ -e /etc/ottla-state/bootstrapped ]; then cluster=--join=${join#,}; fi

              # Accept the names of the Services and pods, from ottla to ottla.default.svc.cluster.local.
              hosts= name=$domain
              while :; do
                hosts="$hosts,$name,*.$name,ottla-client${name#ottla}"
                case $name in *.*) name=${name%.*} ;; *) break ;; esac
              done
#if secure

              if [ ! -e "/etc/ottla/node-$id.key" ]; then
                echo "the Secret ottla-tls has no node-$id.key; add it from ottla security issue --node $id=NAMES" >&2
                exit 78
              fi
              # Links, unlike copies, let the node load renewed certificates and revocation lists.
              for file in ca.crt ca.crl admin.json public.crt public.key; do ln -sf "/etc/ottla/$file" /run/ottla; done
              ln -sf "/etc/ottla/node-$id.crt" /run/ottla/node.crt
              ln -sf "/etc/ottla/node-$id.key" /run/ottla/node.key
#end

              exec ottla server --node-id "$id" "$cluster" \
                --advertise-http "$HOSTNAME.$domain:8080" \
                --advertise-kafka "$HOSTNAME.$domain:9092" \
                --advertise-peer "$HOSTNAME.$domain:7001" \
                --http-host "${hosts#,}" \
                --safe-stop-wait-ms 120000 --drain-ms 5000 \
#if insecure
                --cluster-secret-file /etc/ottla/cluster.secret --insecure
#end
#if secure
                --secure /run/ottla
#end
          ports:
            - { name: http, containerPort: 8080 }
            - { name: kafka, containerPort: 9092 }
            - { name: peer, containerPort: 7001 }
          startupProbe:
            httpGet: { path: /livez, port: http, scheme: {scheme} }
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: { path: /livez, port: http, scheme: {scheme} }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # A rolling update stops the next pod as soon as this probe passes.
          readinessProbe:
            httpGet: { path: /readyz/caught-up, port: http, scheme: {scheme} }
            periodSeconds: 2
            timeoutSeconds: 5
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources:
            requests: { cpu: "1", memory: 1Gi }
            # The node sizes its caches and buffers by this limit.
            limits: { memory: 2Gi }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secret, mountPath: /etc/ottla, readOnly: true }
            - { name: state, mountPath: /etc/ottla-state, readOnly: true }
#if secure
            - { name: links, mountPath: /run/ottla }
#end
      volumes:
#if insecure
        - name: secret
          secret: { secretName: ottla, defaultMode: 0440 }
#end
#if secure
        - name: secret
          secret: { secretName: ottla-tls, defaultMode: 0440 }
        - name: links
          emptyDir: {}
#end
        # The operator creates this ConfigMap, so applying this file again does not reset it.
        - name: state
          configMap: { name: ottla-state, optional: true }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 100Gi }
