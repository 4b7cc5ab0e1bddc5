//! Every route, Kafka request and command is classified, so that a new one cannot destroy data
//! without a decision about its guard.

use Class::{AsInKafka, Guarded, Harmless, OwnCheck};
use clap::{Command, CommandFactory as _};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Class {
    /// It has a dry run, and the broker refuses losses that it has not accepted.
    Guarded,
    /// It cannot accept a loss, and the broker refuses it if it would destroy jobs.
    AsInKafka,
    /// It can destroy something, and has this check instead of the guard.
    OwnCheck(&'static str),
    /// It needs no guard, for this reason.
    Harmless(&'static str),
}

/// The HTTP routes other than `GET` and `HEAD`.
const ROUTES: &[(Class, &[&str])] = &[
    (
        Guarded,
        &[
            "DELETE /v1/topics/{topic}",
            "PATCH /v1/topics/{topic}",
            "PATCH /v1/topics/{topic}/config",
            "POST /v1/topics/{topic}/partitions/{partition}/trim",
            "PUT /v1/queues/{queue}",
            "PATCH /v1/queues/{queue}",
            "DELETE /v1/queues/{queue}",
            "POST /v1/queues/{queue}/reset",
            "POST /v1/queues/{queue}/discard",
            "DELETE /v1/groups/{group}",
            "DELETE /v1/groups/{group}/offsets",
            "POST /v1/groups/{group}/reset",
            "PATCH /v1/cluster/config",
        ],
    ),
    (
        AsInKafka,
        &[
            "DELETE /v3/clusters/{cluster}/topics/{topic}",
            "PATCH /v3/clusters/{cluster}/topics/{topic}",
            "PUT /v3/clusters/{cluster}/topics/{topic}/configs/{name}",
            "DELETE /v3/clusters/{cluster}/topics/{topic}/configs/{name}",
            "POST /v3/clusters/{cluster}/topics/{topic}/configs:alter",
        ],
    ),
    (
        OwnCheck("gives up only what has no intact copy"),
        &["POST /v1/topics/{topic}/partitions/{partition}/discard"],
    ),
    (OwnCheck("needs accept_loss if another replica may have more"), &["POST /v1/cluster/repair"]),
    (
        OwnCheck("needs the id of the cluster"),
        &["POST /v1/cluster/recovery", "POST /v1/cluster/tier-takeover"],
    ),
    (OwnCheck("removes only an unreachable broker"), &["DELETE /v1/brokers/{broker}"]),
    (OwnCheck("started_at_ms names the transaction"), &["POST /v1/transactions/{id}/abort"]),
    (
        OwnCheck("deletes only the hold that it names"),
        &["DELETE /v1/topics/{topic}/holds/{cluster_id}"],
    ),
    (OwnCheck("create_only refuses an existing user"), &["PUT /v1/users/{user}"]),
    (
        OwnCheck("a permanent deletion needs a soft one first"),
        &["DELETE /subjects/{subject}", "DELETE /subjects/{subject}/versions/{version}"],
    ),
    (
        OwnCheck("mirrors and restores compare the target with its source"),
        &[
            "PUT /v1/topics/{topic}/origin",
            "PATCH /v1/topics/{topic}/origin",
            "POST /v1/topics/{topic}/partitions/{partition}/copy",
            "POST /v1/topics/{topic}/partitions/{partition}/copy/end",
            "PUT /v1/queues/{queue}/progress/{topic}/{partition}",
            "PUT /v1/offsets",
            "POST /v1/mirrors/promote",
        ],
    ),
    (
        Harmless("only reads"),
        &[
            "POST /",
            "POST /compatibility/subjects/{subject}/versions",
            "POST /compatibility/subjects/{subject}/versions/{version}",
            "POST /subjects/{subject}",
            "POST /v1/cluster/comparison",
            "POST /v1/topics/{topic}/scheduled/at-risk",
        ],
    ),
    (
        Harmless("only adds"),
        &[
            "POST /subjects/{subject}/versions",
            "POST /topics/{topic}",
            "POST /topics/{topic}/partitions/{partition}",
            "POST /v1/producers",
            "PUT /v1/topics/{topic}",
            "POST /v1/topics/{topic}/records",
            "POST /v1/topics/{topic}/partitions/{partition}/records",
            "PUT /v1/topics/{topic}/keys/{key}",
            "DELETE /v1/topics/{topic}/keys/{key}",
            "POST /v1/topics/{topic}/keys/{key}/records",
            "POST /v1/transactions",
            "POST /v3/clusters/{cluster}/topics",
            "POST /v3/clusters/{cluster}/topics/{topic}/records",
            "POST /v3/clusters/{cluster}/topics/{topic}/records:batch",
        ],
    ),
    (
        Harmless("a consumer manages its own membership and progress"),
        &[
            "POST /consumers/{group}",
            "DELETE /consumers/{group}/instances/{instance}",
            "POST /consumers/{group}/instances/{instance}/assignments",
            "POST /consumers/{group}/instances/{instance}/offsets",
            "POST /consumers/{group}/instances/{instance}/positions",
            "POST /consumers/{group}/instances/{instance}/positions/beginning",
            "POST /consumers/{group}/instances/{instance}/positions/end",
            "POST /consumers/{group}/instances/{instance}/subscription",
            "DELETE /consumers/{group}/instances/{instance}/subscription",
            "POST /v1/groups/{group}/members",
            "DELETE /v1/groups/{group}/members/{member}",
            "PATCH /v1/groups/{group}/members/{member}",
            "POST /v1/groups/{group}/members/{member}/heartbeat",
            "POST /v1/groups/{group}/members/{member}/offsets",
            "POST /v1/groups/{group}/members/{member}/positions",
            "PUT /v1/groups/{group}/offsets",
        ],
    ),
    (
        Harmless("delivers jobs, or decides about those that it names"),
        &[
            "POST /v1/queues/{queue}/receive",
            "POST /v1/queues/{queue}/ack",
            "POST /v1/queues/{queue}/extend",
            "POST /v1/queues/{queue}/reject",
            "POST /v1/queues/{queue}/release",
            "POST /v1/queues/{queue}/redrive",
            "POST /v1/queues/{queue}/scheduled/cancel",
            "POST /v1/queues/{queue}/scheduled/run",
        ],
    ),
    (
        Harmless("changes access, and no data"),
        &[
            "POST /v1/acls",
            "PUT /v1/credentials/{user}",
            "PUT /v1/quotas",
            "PATCH /v1/quotas",
            "POST /v1/tickets",
            "DELETE /v1/users/{user}",
            "POST /v1/users/{user}/tokens",
            "DELETE /v1/users/{user}/tokens/{token}",
            "POST /v3/clusters/{cluster}/acls",
            "DELETE /v3/clusters/{cluster}/acls",
            "POST /v3/clusters/{cluster}/acls:batch",
        ],
    ),
    (
        Harmless("changes the rules for future schemas"),
        &[
            "PUT /config",
            "DELETE /config",
            "PUT /config/{subject}",
            "DELETE /config/{subject}",
            "PUT /mode",
            "DELETE /mode",
            "PUT /mode/{subject}",
            "DELETE /mode/{subject}",
        ],
    ),
    (
        Harmless("moves replicas, and keeps their records"),
        &[
            "PATCH /v1/brokers/{broker}",
            "POST /v1/cluster/balance",
            "POST /v1/moves",
            "DELETE /v1/moves",
        ],
    ),
    (Harmless("changes the cluster, and no existing topic"), &["POST /v1/cluster/finalize"]),
    (
        Harmless("tracks a running copy"),
        &[
            "PUT /v1/copy-sessions/{session}",
            "DELETE /v1/copy-sessions/{session}",
            "PUT /v1/copy-sessions/{session}/round",
            "POST /v1/mirrors/rounds",
            "PUT /v1/mirrors/holds",
        ],
    ),
];

/// The requests that the Kafka listener serves.
const KAFKA_REQUESTS: &[(Class, &[&str])] = &[
    (
        AsInKafka,
        &[
            "DeleteTopics",
            "DeleteRecords",
            "CreatePartitions",
            "AlterConfigs",
            "IncrementalAlterConfigs",
            "DeleteGroups",
            "AlterShareGroupOffsets",
            "DeleteShareGroupOffsets",
        ],
    ),
    (OwnCheck("removes only an unreachable broker"), &["UnregisterBroker"]),
    (
        Harmless("only reads"),
        &[
            "Fetch",
            "ListOffsets",
            "OffsetFetch",
            "FindCoordinator",
            "DescribeGroups",
            "ListGroups",
            "ApiVersions",
            "OffsetForLeaderEpoch",
            "DescribeAcls",
            "DescribeConfigs",
            "DescribeLogDirs",
            "ListPartitionReassignments",
            "DescribeQuorum",
            "DescribeUserScramCredentials",
            "DescribeClientQuotas",
            "DescribeCluster",
            "DescribeProducers",
            "ConsumerGroupDescribe",
            "DescribeTopicPartitions",
            "ListConfigResources",
            "DescribeTransactions",
            "ListTransactions",
            "ShareGroupDescribe",
            "DescribeShareGroupOffsets",
        ],
    ),
    (Harmless("at most adds"), &["Produce", "Metadata", "CreateTopics"]),
    (
        Harmless("a producer manages its own transactions"),
        &["InitProducerId", "AddPartitionsToTxn", "AddOffsetsToTxn", "EndTxn", "TxnOffsetCommit"],
    ),
    (
        Harmless("a consumer manages its own membership and progress"),
        &[
            "OffsetCommit",
            "JoinGroup",
            "Heartbeat",
            "LeaveGroup",
            "SyncGroup",
            "ConsumerGroupHeartbeat",
            "ShareGroupHeartbeat",
            "ShareFetch",
            "ShareAcknowledge",
        ],
    ),
    (Harmless("forgets offsets as in Kafka, and never jobs"), &["OffsetDelete"]),
    (
        Harmless("changes access, and no data"),
        &[
            "SaslHandshake",
            "SaslAuthenticate",
            "CreateAcls",
            "DeleteAcls",
            "AlterUserScramCredentials",
            "AlterClientQuotas",
        ],
    ),
    (
        Harmless("moves leaders or replicas, and keeps their records"),
        &["ElectLeaders", "AlterPartitionReassignments", "AlterReplicaLogDirs"],
    ),
];

/// The commands that run without a further subcommand.
const COMMANDS: &[(Class, &[&str])] = &[
    (
        Guarded,
        &[
            "topic alter",
            "topic delete",
            "topic add-partitions",
            "topic trim",
            "group reset",
            "group delete",
            "queue alter",
            "queue delete",
            "queue reset",
            "queue discard",
            "cluster apply",
            "config set",
            "config reset",
        ],
    ),
    (
        OwnCheck("asks, and needs --yes without a terminal"),
        &[
            "topic discard",
            "topic release",
            "schema delete",
            "transaction abort",
            "broker decommission",
            "broker replace",
        ],
    ),
    (OwnCheck("asks before it leaves fewer replicas"), &["partition move"]),
    (OwnCheck("asks before a repair discards data"), &["cluster compare"]),
    (OwnCheck("removes only an unreachable broker"), &["broker remove"]),
    (
        OwnCheck("needs the id of the cluster"),
        &["recover apply", "recover metadata", "recover tier", "recover node"],
    ),
    (
        OwnCheck("compares the target with its source"),
        &["mirror", "mirror promote", "backup restore"],
    ),
    (OwnCheck("prunes only as its flags say"), &["backup create"]),
    (
        Harmless("only reads"),
        &[
            "topic list",
            "topic describe",
            "consume",
            "search",
            "key get",
            "key history",
            "key follow",
            "group list",
            "group describe",
            "queue list",
            "queue describe",
            "queue scheduled",
            "queue dead",
            "transaction list",
            "transaction describe",
            "schema list",
            "schema describe",
            "schema get",
            "schema check",
            "cluster health",
            "cluster info",
            "cluster safe-to-stop",
            "cluster what-if",
            "cluster diagnose",
            "cluster export",
            "broker list",
            "partition moves",
            "config list",
            "config get",
            "config explain",
            "security list",
            "user list",
            "token list",
            "acl list",
            "acl check",
            "quota list",
            "backup list",
            "backup verify",
            "mirror status",
            "mirror verify",
            "recover plan",
            "top",
            "events",
            "doctor",
            "inspect",
            "log dump",
            "context list",
            "completions",
            "version",
        ],
    ),
    (
        Harmless("only adds"),
        &["topic create", "produce", "key put", "key delete", "queue create", "schema register"],
    ),
    (
        Harmless("delivers jobs, or decides about those that it names"),
        &[
            "queue receive",
            "queue ack",
            "queue release",
            "queue reject",
            "queue extend",
            "queue cancel",
            "queue run",
            "queue redrive",
        ],
    ),
    (
        Harmless("changes access, and no data"),
        &[
            "security init",
            "security issue",
            "security revoke",
            "security replace-ca",
            "user create",
            "user alter",
            "user delete",
            "token create",
            "token delete",
            "acl allow",
            "acl deny",
            "acl remove",
            "quota set",
            "quota remove",
        ],
    ),
    (Harmless("changes the rules for future schemas"), &["schema compatibility", "schema mode"]),
    (
        Harmless("moves leaders or replicas, and keeps their records"),
        &[
            "cluster balance",
            "broker drain",
            "broker undrain",
            "broker recommission",
            "partition move-leader",
            "partition cancel",
        ],
    ),
    (Harmless("changes the cluster, and no existing topic"), &["cluster finalize"]),
    (
        Harmless("runs or disturbs nodes of its own"),
        &[
            "server",
            "dev",
            "tour",
            "chaos",
            "demo",
            "demo status",
            "demo kill",
            "demo stop",
            "demo pause",
            "demo isolate",
            "demo restart",
            "demo heal",
        ],
    ),
    (
        Harmless("works on topics of its own"),
        &[
            "bench suite",
            "bench produce",
            "bench consume",
            "bench mixed",
            "bench e2e",
            "bench keyed",
            "bench transactions",
            "bench queue",
            "bench work",
            "bench failover",
            "bench decommission",
            "bench idle",
            "bench churn",
            "bench connections",
        ],
    ),
    (
        Harmless("writes only local configuration"),
        &[
            "context add",
            "context use",
            "context remove",
            "generate alerts",
            "generate dashboard",
            "generate systemd",
            "generate kubernetes",
            "generate chart",
            "generate compose",
            "generate containerfile",
            "generate config",
            "generate man",
        ],
    ),
];

/// Asserts that `table` has each of the `existing` names once and no others. Returns the guarded
/// ones.
fn classify<'a>(
    table: &[(Class, &[&'static str])],
    existing: impl IntoIterator<Item = &'a str>,
) -> Vec<&'static str> {
    let mut unlisted: BTreeSet<&str> = existing.into_iter().collect();
    let (mut stale, mut guarded) = (Vec::new(), Vec::new());
    for (class, names) in table {
        match class {
            Guarded => guarded.extend_from_slice(names),
            AsInKafka => {}
            OwnCheck(reason) | Harmless(reason) => assert_ne!(*reason, "", "{names:?}"),
        }
        stale.extend(names.iter().copied().filter(|name| !unlisted.remove(*name)));
    }
    assert!(
        unlisted.is_empty() && stale.is_empty(),
        "guard these, or list why they need no guard: {unlisted:?}\n\
         these do not exist, or are listed twice: {stale:?}"
    );
    guarded
}

#[test]
fn every_route_that_changes_something_is_guarded_or_harmless() {
    let openapi = server_http::description();
    let mut operations = BTreeMap::new();
    for (path, methods) in openapi["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            if !["get", "head"].contains(&method.as_str()) {
                operations.insert(format!("{} {path}", method.to_uppercase()), operation);
            }
        }
    }
    for route in classify(ROUTES, operations.keys().map(String::as_str)) {
        let parameters = operations[route]["parameters"].as_array().unwrap();
        for name in ["dry_run", "confirm", "accept_loss"] {
            let has_it = parameters.iter().any(|it| it["name"] == name && it["in"] == "query");
            assert!(has_it, "{route} lacks the parameter {name}");
        }
    }
}

#[test]
fn every_kafka_request_is_guarded_or_harmless() {
    let guarded = classify(KAFKA_REQUESTS, protocol::kafka::APIS.iter().map(|api| api.name));
    assert!(guarded.is_empty(), "Kafka's protocol cannot accept a loss: {guarded:?}");
}

/// Collects the commands below `parent` that can run, by their words.
fn collect_commands<'a>(
    parent: &'a Command,
    prefix: &str,
    found: &mut BTreeMap<String, &'a Command>,
) {
    for command in parent.get_subcommands() {
        let words = format!("{prefix}{}", command.get_name());
        collect_commands(command, &format!("{words} "), found);
        if !command.is_subcommand_required_set() {
            found.insert(words, command);
        }
    }
}

#[test]
fn every_command_is_guarded_or_harmless() {
    let cli = ottla::Cli::command();
    let mut commands = BTreeMap::new();
    collect_commands(&cli, "", &mut commands);
    for words in classify(COMMANDS, commands.keys().map(String::as_str)) {
        let has_yes = commands[words].get_arguments().any(|flag| flag.get_long() == Some("yes"));
        assert!(has_yes, "{words} lacks --yes");
    }
}
