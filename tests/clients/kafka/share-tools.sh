#!/usr/bin/env bash
# Tests Kafka's command-line tools for share groups. Run: share-tools.sh BOOTSTRAP JARS
set -euo pipefail
server=$1
jars=$2
name="share-$RANDOM$RANDOM"
tools=org.apache.kafka.tools

# tool CLASS ARGUMENT…
tool() {
    timeout 120 java -XX:TieredStopAtLevel=1 -cp "$jars/*" -Dorg.slf4j.simpleLogger.defaultLogLevel=error "$1" \
        --bootstrap-server "$server" --command-config "$KAFKA_PROPERTIES" "${@:2}" 2>&1
}

# check PART PATTERN COMMAND… : the command succeeds and prints a line that matches the pattern.
check() {
    local output
    if ! output=$("${@:3}") || ! grep -qE -- "$2" <<<"$output"; then
        printf '%s\nshare-tools: %s FAILED: expected success and a line with %s\n' "$output" "$1" "$2"
        exit 1
    fi
    echo "share-tools: $1"
}

groups=(tool "$tools.consumer.group.ShareGroupCommand")
group=("${groups[@]}" --group "$name")
configs=(tool kafka.admin.ConfigCommand --entity-type groups --entity-name "$name")

tool "$tools.TopicCommand" --create --topic "$name" --partitions 1
seq 100 | tool "$tools.ConsoleProducer" --topic "$name"
check features 'share.version.*FinalizedVersionLevel: 1' tool "$tools.FeatureCommand" describe
check configs_alter 'Completed updating' "${configs[@]}" --alter --add-config share.auto.offset.reset=earliest
check configs_describe 'share.auto.offset.reset=earliest' "${configs[@]}" --describe
check console_consumer '^100$' tool "$tools.consumer.ConsoleShareConsumer" --topic "$name" --group "$name" --max-messages 100
check list "^$name +Empty" "${groups[@]}" --list --state
check describe_state "^$name .* Empty +0" "${group[@]}" --describe --state
check describe_offsets "^$name +$name +0 +100 +0" "${group[@]}" --describe
check reset "^$name +$name +0 +0" "${group[@]}" --reset-offsets --all-topics --to-earliest --execute
check describe_lag "^$name +$name +0 +0 +100" "${group[@]}" --describe
check delete_offsets "^$name +Successful" "${group[@]}" --delete-offsets --topic "$name"
check delete 'was successful' "${group[@]}" --delete
