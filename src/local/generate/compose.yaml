# Three brokers on one machine, for development and tests. Start them with `docker compose up --wait`.
#
#                          Kafka            HTTP and the console
#   from the host          127.0.0.1:9092   http://127.0.0.1:8080
#   from other services    ottla-1:9092     http://ottla-1:8080
#
# Every client that can connect is an administrator, so the ports are published only on the host's loopback address.
x-broker: &broker
  image: "{image}"
  restart: unless-stopped
  stop_grace_period: 1m
  read_only: true
  cap_drop: [ALL]
  environment:
    # The first node to start creates the cluster secret in this directory, and the others read it.
    HOME: /shared
    OTTLA_INITIAL: 1=ottla-1:7001,2=ottla-2:7001,3=ottla-3:7001
    # Kafka clients reconnect to the advertised addresses, so the host needs a listener of its own.
    OTTLA_KAFKA: internal=0.0.0.0:9092,host=0.0.0.0:19092
    OTTLA_INSECURE: "true"
  # Passes when all three nodes have joined and every partition is fully replicated.
  healthcheck:
    test: [CMD, ottla, cluster, health, --server, "127.0.0.1:8080", --timeout, 4s]
    interval: 5s
    timeout: 5s
    retries: 3
    start_period: 5m

services:
  ottla-1:
    <<: *broker
    command:
      - server
      - --node-id=1
      - --advertise-http=ottla-1:8080
      - --advertise-kafka=internal=ottla-1:9092,host=127.0.0.1:9092
    ports: ["127.0.0.1:8080:8080", "127.0.0.1:9092:19092"]
    volumes: ["ottla-1:/data", "ottla-shared:/shared"]
  ottla-2:
    <<: *broker
    command:
      - server
      - --node-id=2
      - --advertise-http=ottla-2:8080
      - --advertise-kafka=internal=ottla-2:9092,host=127.0.0.1:10092
    ports: ["127.0.0.1:9080:8080", "127.0.0.1:10092:19092"]
    volumes: ["ottla-2:/data", "ottla-shared:/shared"]
  ottla-3:
    <<: *broker
    command:
      - server
      - --node-id=3
      - --advertise-http=ottla-3:8080
      - --advertise-kafka=internal=ottla-3:9092,host=127.0.0.1:11092
    # Browsers refuse port 10080, so the console is on 10081.
    ports: ["127.0.0.1:10081:8080", "127.0.0.1:10080:8080", "127.0.0.1:11092:19092"]
    volumes: ["ottla-3:/data", "ottla-shared:/shared"]

volumes:
  ottla-1:
  ottla-2:
  ottla-3:
  ottla-shared:
