#!/usr/bin/env bash
# Kafka's own command-line tools: topics, settings, offsets, groups, disks, the quorum, and the two performance tests.
# Run: tools.sh BOOTSTRAP JARS
set -euo pipefail
server=$1
jars=$2
topic="tools-$RANDOM$RANDOM"
at=(--bootstrap-server "$server" --command-config "$KAFKA_PROPERTIES")

# tool CLASS ARGUMENT…
tool() {
    timeout 120 java -cp "$jars/*" -Dorg.slf4j.simpleLogger.defaultLogLevel=error "$@"
}

# says PART WHAT OUTPUT : the output has a line with this.
says() {
    if ! grep -qE -- "$2" <<<"$3"; then
        printf '%s\nkafka-tools: %s FAILED: no line has %s\n' "$3" "$1" "$2"
        exit 1
    fi
    echo "kafka-tools: $1"
}

tools=org.apache.kafka.tools
says topics_create "Created topic $topic" "$(tool $tools.TopicCommand "${at[@]}" \
    --create --topic "$topic" --partitions 3)"
says topics_describe 'PartitionCount: 3.*ReplicationFactor: 3' "$(tool $tools.TopicCommand \
    "${at[@]}" --describe --topic "$topic")"
says producer_performance '^20000 records sent' "$(tool $tools.ProducerPerformance --topic "$topic" \
    --num-records 20000 --record-size 100 --throughput -1 --producer-props "bootstrap.servers=$server" \
    --producer.config "$KAFKA_PROPERTIES")"
offsets=$(tool $tools.GetOffsetShell "${at[@]}" --topic "$topic")
says get_offsets '^20000$' "$(awk -F: '{ sum += $3 } END { print sum }' <<<"$offsets")"
says consumer_performance ', 20000, ' "$(tool $tools.ConsumerPerformance --bootstrap-server "$server" \
    --consumer.config "$KAFKA_PROPERTIES" --topic "$topic" --messages 20000 --group "$topic")"
groups=$tools.consumer.group.ConsumerGroupCommand
says groups_list "^$topic$" "$(tool $groups "${at[@]}" --list)"
says groups_describe "^$topic +$topic +0 +([0-9]+) +\1 +0 " "$(tool $groups "${at[@]}" \
    --describe --group "$topic" 2>&1)"
says groups_reset "^$topic +$topic +0 +0 *$" "$(tool $groups "${at[@]}" --group "$topic" \
    --topic "$topic" --reset-offsets --to-datetime 2020-01-01T00:00:00.000 --execute)"
says groups_delete "successful" "$(tool $groups "${at[@]}" --delete --group "$topic")"
says verifiable_producer '"sent":5,"acked":5' "$(tool $tools.VerifiableProducer --topic "$topic" \
    --max-messages 5 --bootstrap-server "$server" --producer.config "$KAFKA_PROPERTIES")"
says log_dirs "\"partition\":\"$topic-0\"" "$(tool $tools.LogDirsCommand "${at[@]}" \
    --describe --topic-list "$topic")"
of_topic=("${at[@]}" --entity-type topics --entity-name "$topic")
says configs_alter 'Completed updating config' "$(tool kafka.admin.ConfigCommand "${of_topic[@]}" \
    --alter --add-config retention.ms=60000)"
says configs_describe 'retention.ms=60000' "$(tool kafka.admin.ConfigCommand "${of_topic[@]}" --describe)"
# Each kind of owner, with the limits that it has.
quota() {
    local limits=$1
    shift
    tool kafka.admin.ConfigCommand "${at[@]}" --alter --add-config "$limits" "$@" &&
        tool kafka.admin.ConfigCommand "${at[@]}" --describe "$@" &&
        tool kafka.admin.ConfigCommand "${at[@]}" --alter --delete-config "${limits//=+([0-9])/}" "$@"
}
shopt -s extglob
says quotas_of_users 'controller_mutation_rate=5.0.*request_percentage=200.0|request_percentage=200.0.*controller_mutation_rate=5.0' \
    "$(quota controller_mutation_rate=5,request_percentage=200 --entity-type users --entity-name "$topic")"
says quotas_of_clients 'producer_byte_rate=9000.0' \
    "$(quota producer_byte_rate=9000 --entity-type users --entity-name "$topic" --entity-type clients --entity-default)"
says quotas_of_addresses 'connection_creation_rate=7.0' \
    "$(quota connection_creation_rate=7 --entity-type ips --entity-name 192.0.2.1)"
plan=$(mktemp)
trap 'rm -f "$plan"' EXIT
printf '{"version":1,"partitions":[{"topic":"%s","partition":0,"replicas":[%s]}]}' "$topic" 3 >"$plan"
reassign=(tool $tools.reassign.ReassignPartitionsCommand "${at[@]}" --reassignment-json-file "$plan")
says reassign_execute 'Successfully started partition reassignment' "$("${reassign[@]}" --execute)"
until grep -q "$topic-0 is completed" <<<"$("${reassign[@]}" --verify)"; do :; done
says reassign_verify 'Replicas: 3[^0-9,]' "$(tool $tools.TopicCommand "${at[@]}" --describe \
    --topic "$topic")"
says metadata_quorum 'LeaderId: +[1-3]$' "$(tool $tools.MetadataQuorumCommand "${at[@]}" \
    describe --status)"
if [ -s "$KAFKA_PROPERTIES" ]; then
    # A new user, who may see this topic and no other.
    user=(--entity-type users --entity-name "$topic")
    mechanism=${KAFKA_MECHANISM/PLAIN/SCRAM-SHA-256}
    says configs_users "$mechanism=iterations=" "$(tool kafka.admin.ConfigCommand "${at[@]}" "${user[@]}" \
        --alter --add-config "$mechanism=[password=secret]" &&
        tool kafka.admin.ConfigCommand "${at[@]}" "${user[@]}" --describe)"
    rule=(--allow-principal "User:$topic" --operation Describe --topic "$topic")
    says acls_add 'operation=DESCRIBE, permissionType=ALLOW' "$(tool $tools.AclCommand "${at[@]}" --add "${rule[@]}")"
    says acls_list "principal=User:$topic, host=\*" "$(tool $tools.AclCommand "${at[@]}" --list --topic "$topic")"
    sed "s/username=.*;/username=\"$topic\" password=\"secret\";/" "$KAFKA_PROPERTIES" >"$plan"
    topics=(tool $tools.TopicCommand --bootstrap-server "$server" --command-config "$plan" --list)
    says acls_allow "^$topic$" "$("${topics[@]}")"
    says acls_remove '^$' "$(tool $tools.AclCommand "${at[@]}" --remove --force "${rule[@]}" >&2 && "${topics[@]}")"
fi
says topics_delete '^$' "$(tool $tools.TopicCommand "${at[@]}" --delete --topic "$topic")"
