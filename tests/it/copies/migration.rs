//! Mirrors that read the Kafka protocol. The source is Ottla's own listener;
//! `tests/clients/migration` uses Apache Kafka.

use super::site::{COMPACTED, Site, assert_copied};
use crate::harness::eventually;
use crate::security::access_control::node::{Node, PASSWORD};
use serde_json::{Value, json};

impl Site {
    /// Returns the command line of `ottla mirror` or one of its subcommands, with this cluster as a
    /// Kafka source.
    pub fn migration_command(&self, arguments: &str) -> String {
        let brokers: Vec<&str> =
            self.cluster.nodes.iter().map(|node| node.kafka.as_str()).collect();
        format!("mirror {arguments} --from kafka://{}", brokers.join(","))
    }

    async fn trim(&self, topic: &str, offset: u64) {
        self.call(
            &format!("POST /v1/topics/{topic}/partitions/0/trim?accept_loss=true"),
            json!({"offset": offset}),
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_are_promoted_a_few_at_a_time_once_their_clients_have_stopped() {
    let (source, target) = Site::pair().await;
    let mut producer = source.write_transactions().await;
    source.run_ok("topic create early -p 2 -c retention.ms=-1").await;
    source.produce("early", 0, "a=1 b=2 c=3").await;
    source.trim("early", 1).await;
    source.commit("g", "early", 0, 2).await;

    let report = target.run_ok(&source.migration_command("--dry-run")).await;
    assert!(report.plan_contains("+ topic early: 2 partitions"), "{report:?}");
    assert!(report.result["disk"]["needed_bytes"].as_u64() > Some(0), "{report:?}");
    assert_eq!(target.topic("early").await, None);

    let mut mirror = target.spawn(&source.migration_command("--throttle 1MiB"));
    target.wait_for_end_offset("t", 0, 4).await;
    target.wait_for_end_offset("early", 0, 3).await;
    target.run_failing("mirror promote", 2, "--from kafka://").await;
    let member = source
        .call(
            "POST /v1/groups/readers/members",
            json!({"topics": ["t"], "session_timeout_ms": 120_000}),
        )
        .await;
    let refused = target
        .run_failing(&source.migration_command("promote"), 5, "open transaction at offset 4")
        .await;
    assert!(refused.stderr.contains("app") && refused.stderr.contains("readers"), "{refused:?}");

    // The open transaction holds back the offsets of the running mirror, but not the cutover of
    // another topic.
    target.run_ok(&source.migration_command("promote --topics early")).await;
    assert_copied(&source, &target, "early").await;
    assert!(target.try_produce("early").await.is_success());

    producer.commit().await;
    source.wait_for_stable_offset(7).await;
    let member = member["member_id"].as_str().unwrap();
    source.call(&format!("DELETE /v1/groups/readers/members/{member}"), Value::Null).await;
    target.run_ok(&source.migration_command("promote")).await;
    assert_copied(&source, &target, "t").await;
    assert_eq!(target.run_ok(&source.migration_command("verify")).await.result["records"], 5);
    assert_eq!(mirror.wait_for_exit().await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cutover_follows_a_reset_of_a_queue_and_asks_about_that_of_a_group() {
    let (source, target) = Site::pair().await;
    source.run_ok("topic create t -p 1").await;
    source.produce("t", 0, "a=1 b=2 c=3").await;
    source.commit("g", "t", 0, 3).await;
    source.run_ok("queue create q -t t").await;
    let reset =
        |offset: u64| json!({"offsets": [{"topic": "t", "partition": 0, "offset": offset}]});
    source.call("POST /v1/queues/q/reset?accept_loss=true", reset(2)).await;
    target.run_ok(&source.migration_command("--once")).await;
    let wait_for_start = async |offset: u64| {
        eventually("the queue has the source's start offset", async || {
            (target.get("/v1/queues/q").await["partitions"][0]["start_offset"] == offset)
                .then_some(())
        })
        .await;
    };
    wait_for_start(2).await;

    source.commit("g", "t", 0, 1).await;
    source.call("POST /v1/queues/q/reset", reset(1)).await;
    source.produce("t", 0, "d=4").await;
    target.run_failing(&source.migration_command("promote"), 5, "--later-offsets").await;
    let output = target.run_ok(&source.migration_command("promote --later-offsets rewind")).await;
    assert!(output.plan_contains(r#"~ group "g": rewind"#), "{output:?}");
    assert_copied(&source, &target, "t").await;
    wait_for_start(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_whose_tombstone_was_never_seen_is_deleted() {
    let (source, target) = Site::pair().await;
    source.run_ok(&format!("topic create t -p 1 {COMPACTED}")).await;
    source.produce("t", 0, "gone=1 kept=1 changed=1").await;
    target.run_ok(&source.migration_command("--once")).await;
    source.produce("t", 0, "gone changed=2").await;
    source.wait_for_compaction("t", 0).await;
    let differing = target.run(&source.migration_command("verify")).await;
    assert_eq!((differing.code, &differing.result["differences"][0]["offset"]), (1, &json!(0)));
    target.run_ok(&source.migration_command("--once")).await;
    assert_copied(&source, &target, "t").await;
    target.run_ok(&source.migration_command("verify")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verification_finds_missing_foreign_and_trimmed_records_over_both_protocols() {
    let (source, target) = Site::pair().await;
    for topic in ["behind", "equal", "recreated", "trimmed", "written"] {
        source.run_ok(&format!("topic create {topic} -p 1")).await;
        source.produce(topic, 0, "a=1 b=2").await;
    }
    target.run_ok(&source.migration_command("--once")).await;
    source.run_ok("topic create absent -p 1").await;
    source.produce("behind", 0, "c=3").await;
    source.call("DELETE /v1/topics/recreated", Value::Null).await;
    source.run_ok("topic create recreated -p 1").await;
    source.produce("recreated", 0, "a=9 b=2 c=3").await;
    target.trim("trimmed", 1).await;
    target.produce("written", 0, "own=1").await;
    for line in
        [source.migration_command("verify"), format!("mirror verify --from {}", source.address())]
    {
        let output = target.run(&line).await;
        let differences = output.result["differences"].as_array().unwrap().iter();
        let found: Value = differences.map(|it| json!([it["topic"], it["offset"]])).collect();
        let expected = json!([
            ["absent", null],
            ["behind", 2],
            ["recreated", 0],
            ["trimmed", 0],
            ["written", 2]
        ]);
        assert_eq!((output.code, found), (1, expected));
    }

    let before = target.topic("recreated").await;
    for command in ["--once --topics recreated", "promote --topics recreated"] {
        target
            .run_failing(&source.migration_command(command), 5, "deleted and created again")
            .await;
    }
    assert_eq!(target.topic("recreated").await, before);
    target
        .run_failing(&source.migration_command("promote --topics written"), 5, "another client")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_source_or_target_is_refused() {
    let (source, other) = tokio::join!(Site::start(1, &[]), Site::start(1, &[]));
    source.run_failing(&source.migration_command("--once"), 2, "the target cluster itself").await;
    source.run_failing(&other.migration_command("--once --include users"), 2, "passwords").await;
    source.run_failing(&other.mirror_command("--from-config file"), 2, "kafka://").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_names_the_missing_permissions_and_no_password() {
    let (source, target) = tokio::join!(Node::start(&[]), Site::start(1, &[]));
    source.produce_as_admin("one").await;
    source.add_user("mover").await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("client.properties");
    let log_in = |mechanism: &str, password: &str| {
        let ca = source.security_dir.join("ca.crt");
        let text = format!(
            "security.protocol=SASL_SSL\nssl.ca.location={}\nsasl.mechanism={mechanism}\nsasl.username=mover\nsasl.password={password}\n",
            ca.display()
        );
        std::fs::write(&file, text).unwrap();
    };
    let allow = async |operation: &str, resource: &str, name: &str| {
        let acl = super::access::allow_acl("mover", operation, resource, name);
        source.send_as_admin("POST /v1/acls", json!({"add": [acl]})).await;
    };
    let mirror = format!(
        "mirror --from kafka://{} --from-config {}",
        source.cluster.nodes[0].kafka,
        file.display()
    );

    log_in("SCRAM-SHA-256", PASSWORD);
    allow("describe", "topic", "t").await;
    let report = target.run_failing(&format!("{mirror} --dry-run"), 1, "Read on topic t").await;
    for missing in ["DescribeConfigs on topic t", "Describe on the cluster"] {
        assert!(report.stderr.contains(missing), "{report:?}");
    }
    allow("read", "topic", "t").await;
    allow("describe-configs", "topic", "t").await;
    for mechanism in ["PLAIN", "SCRAM-SHA-512"] {
        log_in(mechanism, PASSWORD);
        target.run_ok(&format!("{mirror} --once")).await;
    }
    assert_eq!(target.partition("t", 0).await.records[0]["value"], "one");

    // Without Describe on the cluster, the checks pass only for a user who may describe every topic
    // and group.
    let checks =
        ["mirror verify", "mirror promote"].map(|command| mirror.replacen("mirror", command, 1));
    allow("describe", "topic", "*").await;
    for check in &checks {
        let refused = target.run(check).await;
        assert!(refused.code != 0 && format!("{refused:?}").contains("unnoticed"), "{refused:?}");
    }
    allow("describe", "group", "*").await;
    for check in &checks {
        // That user still cannot read the ACLs that protect the topic in the source.
        let refused = target.run(check).await;
        let names_acls = format!("{refused:?}").contains("ACLs of Kafka cannot be compared");
        assert!(refused.code != 0 && names_acls, "{refused:?}");
        target.run_ok(&format!("{check} --accept-loss acls")).await;
    }

    log_in("PLAIN", "a-wrong-secret");
    let refused = target.run_failing(&mirror, 1, "PLAIN").await;
    assert!(!format!("{refused:?}").contains("a-wrong-secret"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_group_is_treated_like_a_reset_one_and_excluded_ones_stay_behind() {
    let (source, target) = Site::pair().await;
    for topic in ["t", "canary"] {
        source.run_ok(&format!("topic create {topic} -p 1")).await;
        source.produce(topic, 0, "a=1 b=2 c=3").await;
    }
    for group in ["deleted", "kept", "probe"] {
        source.commit(group, "t", 0, 2).await;
    }
    let command = |subcommand: &str| {
        source.migration_command(&format!(
            "{subcommand} --exclude-topics can.* --exclude-groups probe"
        ))
    };
    source.run_ok("queue create gone -t t").await;
    target.run_ok(&command("--once")).await;
    source.call("DELETE /v1/groups/deleted?accept_loss=true", Value::Null).await;
    source.call("DELETE /v1/queues/gone?accept_loss=true", Value::Null).await;
    target.run_failing(&command("promote"), 5, "that the source lacks").await;
    let promoted = target.run_ok(&command("promote --later-offsets rewind")).await;
    assert!(promoted.stderr.contains("no such share group"), "{promoted:?}");
    target.run_ok(&command("verify")).await;
    assert_eq!(target.topic("canary").await, None);
    for (group, count) in [("deleted", 0), ("kept", 1), ("probe", 0)] {
        let (_, found) = target.send(&format!("GET /v1/groups/{group}/offsets"), Value::Null).await;
        assert_eq!(found["offsets"].as_array().map_or(0, Vec::len), count, "{group}");
    }

    // A client that returns to the source makes the copy stale, even if both have grown.
    target.run_ok(&command("promote")).await;
    source.produce("t", 0, "d=4").await;
    target.run_failing(&command("promote"), 5, "--adopt t").await;
    target.produce("t", 0, "own=1 own=2").await;
    target.run_failing(&command("promote"), 5, "--adopt t").await;
    target.run_ok(&command("promote --accept-loss records")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dry_run_the_promotion_and_the_verification_fail_on_the_same_losses() {
    let (source, target) = Site::pair().await;
    source.run_ok("topic create _schemas -p 1 -c cleanup.policy=compact").await;
    let in_context =
        json!({"subject": ":.team:t-value", "version": 1, "id": 1, "schema": "\"int\""});
    source.store_foreign("SCHEMA", in_context).await;
    source.store_foreign("CONFIG", json!({"subject": "old", "alias": "new"})).await;
    source.run_ok("topic create t -p 1 -c retention.bytes=100000000").await;
    source.produce("t", 0, "a=1 b=2 c=3").await;
    source.commit("slow", "t", 0, 1).await;
    source.commit("ahead", "t", 0, 900).await;
    target.run_ok(&source.migration_command("--once")).await;
    target.trim("t", 2).await;

    for (command, code) in [("--dry-run", 5), ("verify", 1), ("promote", 5)] {
        let failed = target.run(&source.migration_command(command)).await;
        assert_eq!(failed.code, code, "{failed:?}");
        for loss in [":.team:t-value", "alias", "offset 900", "deleted offsets 1 to 1"] {
            assert!(format!("{failed:?}").contains(loss), "{command} lacks {loss}: {failed:?}");
        }
        let partly = format!("{command} --accept-loss schemas,offsets");
        assert_eq!(target.run(&source.migration_command(&partly)).await.code, code);
        let accepted = target.run_ok(&source.migration_command(&format!("{partly},records"))).await;
        assert!(format!("{accepted:?}").contains("level becomes BACKWARD"), "{accepted:?}");
        if command == "verify" {
            assert_eq!(accepted.result["excused"][0]["expired_in_copy"], 2);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_refuses_topics_that_only_fit_one_at_a_time() {
    let (source, target) =
        tokio::join!(Site::start(1, &[]), Site::start(1, &["--replicas-max=12"]));
    for topic in ["a", "b", "c"] {
        source.run_ok(&format!("topic create {topic} -p 5")).await;
    }
    target.run_failing(&source.migration_command("--dry-run"), 5, "do not fit together").await;
    target.run_ok(&source.migration_command("--dry-run --topics a")).await;
}
