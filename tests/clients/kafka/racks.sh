#!/usr/bin/env bash
# Checks that librdkafka reads from the follower in its rack (KIP-392). Starts its own cluster. Usage: racks.sh OTTLA
set -euo pipefail
binary=$1
work=$(mktemp -d)
# A random loopback address keeps the ports apart from those of other tests.
host="127.$((RANDOM % 254 + 1)).$((RANDOM % 256)).$((RANDOM % 254 + 1))"
nodes=()

stop() {
    kill -9 "${nodes[@]}" 2>/dev/null || true
    wait 2>/dev/null
    rm -rf "$work"
}
trap stop EXIT

fail() {
    echo "racks: FAILED: $1"
    tail -n 20 "$work"/*.log
    exit 1
}

eventually() {
    local deadline=$((SECONDS + 120))
    until "$@" >"$work/attempt.log" 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "$*"
        sleep 0.2
    done
}

ottla() { "$binary" --server "$host:18081" "$@"; }

# Any reset of the position is an error, and ends the consumer.
consume() {
    timeout 60 kcat -b "$host:19091" -C -t racks -p 0 -o beginning -e -q -X client.rack=zone-2 -X auto.offset.reset=error
}

reads_all() { [ "$(consume)" = "$(seq 100)" ]; }

reads_from_follower() {
    reads_all && curl --silent --noproxy '*' "http://$host:18082/metrics" | grep '^ottla_follower_fetched_bytes_total [1-9]'
}

for id in 1 2 3; do
    "$binary" server --node-id "$id" --rack "zone-$id" --data "$work/$id" --http "$host:1808$id" --kafka "$host:1909$id" \
        --peer "$host:1707$id" --initial "1=$host:17071,2=$host:17072,3=$host:17073" >"$work/$id.log" 2>&1 &
    nodes+=("$!")
done
eventually ottla topic create racks --partitions 1 --replication-factor 3 --set leader.rack=zone-1 --if-not-exists
seq 100 | ottla produce racks

eventually reads_from_follower
echo 'racks: follower'

kill -9 "${nodes[1]}"
unset 'nodes[1]'
eventually reads_all
echo 'racks: leader_after_follower_failure'
