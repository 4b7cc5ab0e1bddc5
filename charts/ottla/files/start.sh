#!/bin/sh
# Issues this pod's certificates from the cluster's CA, renews them daily, and runs the arguments as the node.
# Helm cannot issue them, because its functions cannot name a node in a certificate, and nothing would renew them.
set -eu
secret=/etc/ottla-security state=/etc/ottla-state keys=/etc/ottla
issuer=$keys/issuer

# The names by which a resolver's search list finds the Services and this pod.
names=$CERTIFICATE_NAMES
domain=$(hostname --fqdn)
service=${POD_NAME%-*} suffix=
for label in '' $(echo "${domain#*.*.}" | tr . ' '); do
    suffix=$suffix${label:+.$label}
    names=${names:+$names+}$service$suffix+$service-client$suffix+$POD_NAME.$service$suffix
done

# The node chooses its id later: that of its volume, the assigned one, or its first or next one.
first=$((${POD_NAME##*-} + 1))
next=$((first + 100))
while [ -e "$state/node-$next.joined" ]; do next=$((next + 100)); done
ids=$({
    echo "$first $next $((next + 100))"
    cat "$OTTLA_DATA/pod.json" "$state/$POD_NAME" 2>/dev/null || true
} | grep -Eow '[1-9][0-9]{0,8}' | sort -u)

issue() {
    for id in $ids; do
        ottla security issue "$issuer" --node "$id=$names" >/dev/null || return
        ln -sf "$issuer/node-$id/node.crt" "$keys/node-$id.crt"
        ln -sf "$issuer/node-$id/node.key" "$keys/node-$id.key"
    done
    rm -r "$issuer/issued"
}

# `security issue` needs a directory from `security init`, whose CA gives way to the cluster's.
rm -rf "$issuer"
output=$(ottla security init "$issuer" --node "$first=localhost" 2>&1) || { echo "$output" >&2 && exit 1; }
ln -sf "$secret/ca.crt" "$secret/ca.key" "$issuer"
for file in ca.crt ca.crl admin.password public.crt public.key; do ln -sf "$secret/$file" "$keys"; done
issue

while :; do
    sleep 1d || true
    issue || echo 'cannot renew the certificate of this pod; trying again in a day' >&2
done &
exec "$@"
