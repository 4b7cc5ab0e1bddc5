#!/usr/bin/env bash
# The same requests to Apache Kafka and to Ottla, one node each, which are started for it. Their answers are compared.
# Run: differential.sh OTTLA JARS PROGRAM [STEP…]
set -euo pipefail
ottla=$1
jars=$2
program=$3
shift 3

work=$(mktemp -d)
started=()
stop() {
    status=$?
    for process in "${started[@]}"; do
        kill "$process" 2>/dev/null || true
    done
    wait
    rm -rf "$work"
    exit "$status"
}
trap stop EXIT

# until LOG CONDITION… : waits for it, as long as the process that was started last lives.
until_so() {
    local log=$1
    shift
    until "$@" 2>/dev/null; do
        if ! kill -0 "${started[-1]}"; then
            cat "$log"
            exit 1
        fi
        sleep 0.1
    done
}
listens() { (exec 3<>"/dev/tcp/127.0.0.1/$1"); }

"$ottla" demo --nodes 1 --any-port --data "$work/ottla" --format json >"$work/started" 2>"$work/ottla.log" &
started+=($!)
until_so "$work/ottla.log" test -s "$work/started"
server=$(python3 -c 'import json,sys; print(json.load(sys.stdin)["nodes"][0]["kafka"])' <"$work/started")

read -r broker controller < <(python3 -c '
import socket
free = [socket.create_server(("127.0.0.1", 0)) for _ in range(2)]
print(*(socket.getsockname()[1] for socket in free))')
cat >"$work/server.properties" <<SETTINGS
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:$controller
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:$broker,CONTROLLER://127.0.0.1:$controller
log.dirs=$work/kafka
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.num.partitions=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
group.initial.rebalance.delay.ms=0
SETTINGS
kafka() { exec java -Xmx512m -cp "$jars/*" "$@"; }
(kafka kafka.tools.StorageTool format -t b3R0bGEtcGVlcnMtMDAwMQ -c "$work/server.properties") >"$work/format.log" 2>&1 || {
    cat "$work/format.log"
    exit 1
}
kafka kafka.Kafka "$work/server.properties" >"$work/kafka.log" 2>&1 &
started+=($!)
until_so "$work/kafka.log" listens "$broker"

"$program" "127.0.0.1:$broker" "$server" "$@"
