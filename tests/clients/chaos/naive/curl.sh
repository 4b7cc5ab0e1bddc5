#!/usr/bin/env bash
# The shortest programs with curl. Usage: curl.sh produce|consume|work URL NAME
set -u
role=$1 url=$2 name=$3

# call PATH [ARGUMENT…] : prints the response. Before a retry, curl discards a partial one only if it is in a file.
call() {
    curl -fsS --retry 30 --retry-delay 1 --retry-all-errors -o "$name.$role.json" -H 'content-type: application/json' "$url$1" "${@:2}" &&
        cat "$name.$role.json"
}

case $role in
produce)
    while read -r line; do
        call "/v1/topics/$name/records" -H "Idempotency-Key: $line" -d "{\"records\": [{\"value\": \"$line\"}]}" || exit
    done
    ;;
consume)
    page=$(call "/v1/groups/$name/members" -d "{\"topics\": [\"$name\"], \"instance_id\": \"one\"}") || exit
    next=$(jq -r .next <<<"$page")'&wait_ms=5000'
    while page=$(call "$next"); do
        jq -r '.records[].value' <<<"$page"
        next=$(jq -r .next <<<"$page")
    done
    ;;
work)
    while page=$(call "/v1/queues/$name-work/receive" -d '{"wait_ms": 5000}'); do
        jq -r '.records[].value' <<<"$page"
        receipt=$(jq '.records[].receipt' <<<"$page")
        [ -z "$receipt" ] || call "/v1/queues/$name-work/ack" -d "{\"receipts\": [$receipt]}" >/dev/null
    done
    ;;
esac
