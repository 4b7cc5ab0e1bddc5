//! The changes that are refused until their losses are accepted.

use super::{assert_refused, confirming, dry_run, losses, start_with_readers};
use crate::copies::site::{Site, backup_dir};
use crate::queues::worker::{Worker, each};
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn no_change_destroys_unfinished_work_without_consent() {
    const CONFIG: &str = "PATCH /v1/topics/t/config";
    let site = start_with_readers().await;
    let before = site.topic("t").await;
    let all = json!([["records", null, 10], ["unread", "g", 6], ["jobs", "q", 7]]);
    let without_jobs = json!([["records", null, 10], ["unread", "g", 6]]);
    let (skipped, unread) = (json!([["skipped_jobs", "q", 7]]), json!([["unread", "g", 6]]));
    let below_five = json!([["records", null, 5], ["unread", "g", 1], ["jobs", "q", 2]]);
    let latest = json!({ "to": "latest" });
    for (command, line, body, expected) in [
        ("topic alter t -c retention.ms=10m", CONFIG, json!({ "retention.ms": "600000" }), &all),
        (
            "topic alter t -c cleanup.policy=compact",
            CONFIG,
            json!({ "cleanup.policy": "compact" }),
            &without_jobs,
        ),
        (
            "topic alter t -c cleanup.policy=compact -c max.compaction.lag.ms=1s",
            CONFIG,
            json!({ "cleanup.policy": "compact", "max.compaction.lag.ms": "1000" }),
            &all,
        ),
        (
            "topic trim t -p 0 --before 5",
            "POST /v1/topics/t/partitions/0/trim",
            json!({ "offset": 5 }),
            &below_five,
        ),
        (
            "queue reset q --to latest --execute",
            "POST /v1/queues/q/reset",
            latest.clone(),
            &skipped,
        ),
        (
            "queue alter q --remove-topic t",
            "PATCH /v1/queues/q",
            json!({ "remove_topics": ["t"] }),
            &skipped,
        ),
        ("queue delete q", "DELETE /v1/queues/q", Value::Null, &skipped),
        ("group reset g --to latest --execute", "POST /v1/groups/g/reset", latest, &unread),
        ("group delete g", "DELETE /v1/groups/g", Value::Null, &unread),
        ("group delete g", "DELETE /v1/groups/g/offsets", Value::Null, &unread),
    ] {
        let impact = dry_run(&site, line, body.clone()).await;
        assert_eq!(losses(&impact), *expected, "{line} {body}");
        let worst = impact["losses"].as_array().unwrap().last().unwrap();
        let message = worst["message"].as_str().unwrap();
        assert_refused(&site, line, body, message).await;
        let refusal = site.run_failing(command, 2, "pass --yes to confirm").await;
        assert!(refusal.stderr.contains(message), "{command}: {refusal:?}");
    }
    assert_eq!(site.topic("t").await, before);
    assert_eq!(site.get("/v1/queues/q").await["counts"]["ready"], 7);

    // Neither trimming records that every reader has finished nor raising the retention needs
    // acceptance.
    site.call("POST /v1/topics/t/partitions/0/trim", json!({ "offset": 3 })).await;
    site.run_ok("topic alter t -c retention.ms=-1").await;
    site.run_ok("topic trim t -p 0 --before 5 --yes").await;
    assert_eq!(site.partition("t", 0).await.start, 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_asks_before_it_removes_history_or_moves_keys() {
    let site = Site::start(1, &[]).await;
    site.run_ok("topic create history -p 1 -c retention.ms=-1").await;
    site.run_ok("topic create table -p 1 -c cleanup.policy=compact").await;
    site.run_ok("topic create keyless -p 1").await;
    for topic in ["history", "table"] {
        site.produce(topic, 0, "a=1 b=2 c=3").await;
    }
    site.cluster.http(0).produce_numbers("keyless", 1, 0..3).await;
    let before = (site.topic("history").await, site.topic("table").await);
    for (command, kind, needs_acceptance) in [
        ("topic alter history -c retention.ms=1s", "records", false),
        ("topic alter history -c cleanup.policy=compact", "records", false),
        ("topic add-partitions history -p 2", "key_order", false),
        ("topic add-partitions table -p 2", "stale_values", true),
    ] {
        let impact = site.run_ok(&format!("{command} --dry-run")).await.result["impact"].take();
        assert_eq!(losses(&impact), json!([[kind, null, 3]]), "{command}");
        assert_eq!(impact["needs_acceptance"], needs_acceptance, "{command}");
        site.run_failing(command, 2, "pass --yes to confirm").await;
    }
    let growth = json!({ "partitions": 2 });
    assert_refused(&site, "PATCH /v1/topics/table", growth, "tombstones").await;
    assert_eq!((site.topic("history").await, site.topic("table").await), before);

    for command in ["topic add-partitions keyless -p 2", "topic add-partitions table -p 2 --yes"] {
        assert_eq!(site.run_ok(command).await.result["partitions"], 2, "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outdated_definition_drops_neither_a_topic_nor_the_dead_letter_topic() {
    const PUT: &str = "PUT /v1/queues/q";
    let site = Site::start(1, &[]).await;
    for topic in ["t", "added", "dead"] {
        site.run_ok(&format!("topic create {topic} -p 1")).await;
    }
    let original = json!({ "topics": ["t"] });
    site.call(PUT, original.clone()).await;
    let change = json!({ "add_topics": ["added"], "dead_letter_topic": "dead" });
    site.call("PATCH /v1/queues/q", change).await;

    assert_eq!(
        losses(&dry_run(&site, PUT, original.clone()).await),
        json!([["subscription", "q", null], ["dead_letter_topic", "q", null]])
    );
    assert_refused(&site, PUT, original, "stop reading topic added").await;
    let reason = "queue q would lose its dead-letter topic dead";
    assert_refused(&site, PUT, json!({ "topics": ["t", "added"] }), reason).await;
    assert_refused(&site, "DELETE /v1/topics/dead", Value::Null, reason).await;
    site.run_failing("topic delete dead", 2, reason).await;
    let view = site.get("/v1/queues/q").await;
    assert_eq!(view["topics"], json!(["added", "t"]));
    assert_eq!(view["config"]["dead_letter_topic"], "dead");

    // A removal that the request names is intended.
    site.call(PUT, json!({ "topics": ["t", "added"], "dead_letter_topic": null })).await;
    let view = site.call("PATCH /v1/queues/q", json!({ "remove_topics": ["added"] })).await;
    assert_eq!(view["topics"], json!(["t"]));
    assert_eq!(view["config"]["dead_letter_topic"], Value::Null);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_in_another_unit_and_an_empty_declaration_change_nothing() {
    let site = start_with_readers().await;
    let before = site.topic("t").await;
    for (number, unit) in [
        (1_700_000_000_i64, "like seconds"),
        (1_700_000_000_000_000, "like microseconds"),
        (20_270_104, "like a date"),
    ] {
        for command in [
            "topic trim t -p 0 --yes --before",
            "group reset g --execute --yes --to",
            "queue reset q --execute --yes --to",
            "consume t -e -o",
            "search t 1 --until",
        ] {
            site.run_failing(&format!("{command} @{number}"), 2, unit).await;
        }
        for (line, body) in [
            (&*format!("GET /v1/topics/t/partitions/0/records?offset=@{number}"), Value::Null),
            ("POST /v1/groups/g/reset?accept_loss=true", json!({ "to": { "timestamp": number } })),
            ("POST /v1/queues/q/reset?accept_loss=true", json!({ "timestamp": number })),
        ] {
            let (status, error) = site.send(line, body).await;
            assert!(status == 400 && error.to_string().contains(unit), "{line}: {error}");
        }
    }

    let file = tempfile::NamedTempFile::new().unwrap();
    for content in ["", "\n# The export has failed.\n"] {
        std::fs::write(&file, content).unwrap();
        let apply = format!("cluster apply --prune --yes {}", file.path().display());
        site.run_failing(&apply, 2, "the file is empty").await;
    }
    assert_eq!(site.topic("t").await, before);
    assert_eq!(site.get("/v1/queues/q").await["counts"]["ready"], 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_that_failed_is_null_and_refuses_the_change() {
    const DELETE: &str = "DELETE /v1/topics/t";
    let mut site = Site::start(3, &[]).await;
    site.run_ok("topic create t -p 1 -r 1").await;
    site.run_ok("partition move t-0 --to 3 --wait").await;
    site.call("PUT /v1/queues/q", json!({ "topics": ["t"] })).await;
    site.produce("t", 0, "k=job").await;
    let id = site.get("/v3/clusters").await["data"][0]["cluster_id"].take();
    site.cluster.kill(2);

    let over_v3 = format!("DELETE /v3/clusters/{}/topics/t", id.as_str().unwrap());
    let (impact, (), (status, error)) = tokio::join!(
        dry_run(&site, DELETE, Value::Null),
        assert_refused(&site, DELETE, Value::Null, "an unknown number of unfinished jobs"),
        site.send(&over_v3, Value::Null),
    );
    assert_eq!(status, 409, "{error}");
    assert_eq!(impact["needs_acceptance"], true);
    let listed = impact["losses"].as_array().unwrap();
    for kind in ["records", "jobs"] {
        let loss = listed.iter().find(|loss| loss["kind"] == kind).expect(kind);
        assert!(loss["count"].is_null() && loss["is_exact"] == false, "{loss}");
    }
    // Raising the retention loses nothing, so it succeeds without a count.
    site.call("PATCH /v1/topics/t/config", json!({ "retention.ms": "-1" })).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dead_letters_of_one_key_keep_the_order_of_their_offsets() {
    let site = Site::start(1, &[]).await;
    let worker = Worker(site.cluster.http(0));
    worker.create(json!({ "dead_letter_topic": "dead" })).await;
    let jobs: Vec<Value> =
        (0..40).map(|number| json!({ "key": "k", "value": number.to_string() })).collect();
    worker.0.produce_records("t", &jobs).await;
    worker.settle("reject", &worker.receive(40).await).await;
    assert_eq!(each(&worker.dead_letters(40).await, "value"), each(&jobs, "value"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_size_limit_counts_the_active_segment() {
    let site = start_with_readers().await;
    let impact = async |bytes: &str| {
        let body = json!({ "retention.bytes": bytes });
        losses(&dry_run(&site, "PATCH /v1/topics/t/config", body).await)
    };
    let all = json!([["records", null, 10], ["unread", "g", 6], ["jobs", "q", 7]]);
    assert_eq!(impact("10").await, all);
    assert_eq!(impact("1000000").await, json!([]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_dead_letter_topic_does_not_silently_release_earlier_dead_jobs() {
    let site = start_with_readers().await;
    let worker = Worker(site.cluster.http(0));
    worker.settle("reject", &worker.receive(2).await).await;
    worker.wait_for_counts(json!({ "dead": 2 })).await;
    site.run_ok("topic create letters").await;
    let body = json!({ "dead_letter_topic": "letters" });
    let reason = "up to 2 unfinished or dead jobs";
    assert_refused(&site, "PATCH /v1/queues/q", body.clone(), reason).await;
    site.run_ok("queue alter q --dead-letter-topic letters --yes").await;
    site.call("PATCH /v1/queues/q", body).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shorter_offset_retention_needs_consent_for_groups_with_unread_records() {
    const CONFIG: &str = "PATCH /v1/cluster/config";
    const REASON: &str = "group g would miss up to 6 unread records";
    let site = start_with_readers().await;
    site.commit("finished", "t", 0, 10).await;
    let value = async || site.run_ok("config get offset-retention-ms").await.result["value"].take();

    // No group expires within a day.
    site.run_ok("config set offset-retention-ms 7d").await;
    let hour = json!({ "offset-retention-ms": "3600000" });
    let impact = dry_run(&site, CONFIG, hour.clone()).await;
    assert_eq!(losses(&impact), json!([["unread", "g", 6]]));
    assert_eq!(impact["losses"][0]["topic"], Value::Null);
    assert_refused(&site, CONFIG, hour, REASON).await;
    let set = "config set offset-retention-ms 1h";
    assert_eq!(site.run_ok(&format!("{set} --dry-run")).await.result["impact"], impact);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "[settings]\noffset-retention-ms = 3600000").unwrap();
    for command in [set, &format!("cluster apply {}", file.path().display())] {
        let refusal = site.run_failing(command, 2, "pass --yes to confirm").await;
        assert!(refusal.stderr.contains(REASON), "{command}: {refusal:?}");
    }
    assert_eq!(value().await, "604800000");

    site.run_ok(&format!("{set} --yes")).await;
    assert_eq!(value().await, "3600000");
    site.run_ok("config set offset-retention-ms 2h").await;
    site.run_ok("config reset offset-retention-ms").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_would_fail_anyway_asks_for_no_consent() {
    let site = start_with_readers().await;
    let skip = json!([{ "topic": "t", "partition": 0, "offset": 10 }]);
    for body in [
        json!({ "remove_topics": ["t"], "dead_letter_topic": "missing" }),
        json!({ "offsets": skip, "dead_letter_topic": "t" }),
        json!({ "offsets": skip, "remove_topics": ["t"] }),
    ] {
        let (status, error) = site.send("PATCH /v1/queues/q", body.clone()).await;
        assert_eq!(status, 400, "{body}: {error}");
    }

    let member = json!({ "topics": ["t"], "session_timeout_ms": 300_000 });
    site.call("POST /v1/groups/g/members", member).await;
    site.run_ok("group reset g --to latest").await;
    let output = site.run("group reset g --to latest --execute").await;
    assert!(output.code != 0 && output.stderr.contains("the group has members"), "{output:?}");
    assert!(!output.stderr.contains("--yes") && !output.stderr.contains("unread"), "{output:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copied_offset_retention_needs_consent_for_groups_with_unread_records() {
    let (source, target) = tokio::join!(Site::start(1, &[]), start_with_readers());
    let (_dir, path) = backup_dir();
    source.run_ok("topic create copied -p 1").await;
    source.run_ok("config set offset-retention-ms 1h").await;
    source.run_ok(&format!("backup create {path}")).await;
    let value =
        async || target.run_ok("config get offset-retention-ms").await.result["value"].take();
    let initial = value().await;
    for (command, mode) in
        [(format!("backup restore {path}"), ""), (source.mirror_command(""), "--once")]
    {
        let dry_run = format!("{command} --dry-run --include settings");
        let command = format!("{command} {mode} --include settings");
        for command in [&dry_run, &command] {
            let refusal = target.run_failing(command, 5, "--accept-loss offsets").await;
            assert!(refusal.stderr.contains("group g would miss"), "{command}: {refusal:?}");
        }
        target.run_ok(&format!("{dry_run} --accept-loss offsets")).await;
        assert_eq!(value().await, initial);
        assert_eq!(target.topic("copied").await, None);

        target.run_ok(&format!("{command} --accept-loss offsets")).await;
        assert_eq!(value().await, "3600000");
        target.run_ok("config reset offset-retention-ms").await;
        target.run_ok("topic delete copied --yes").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_removal_splits_an_open_transaction_without_consent() {
    const TRIM: &str = "POST /v1/topics/t/partitions/0/trim";
    const DELETE: &str = "DELETE /v1/topics/t";
    let site = Site::start(1, &[]).await;
    site.run_ok("topic create t -p 2").await;
    site.produce("t", 0, "a=0 b=1").await;
    let mut producer = site.transactional_producer("app").await;
    producer.produce("t", 0, &["first"]).await;
    producer.produce("t", 1, &["second"]).await;

    let impact = dry_run(&site, DELETE, Value::Null).await;
    assert_eq!(losses(&impact), json!([["records", null, 4], ["open_transactions", null, 2]]));
    assert_refused(&site, DELETE, Value::Null, "up to 2 uncommitted records").await;
    let reason = "open transactions would lose up to 1 uncommitted record of topic t";
    let all = json!({ "offset": 3 });
    assert_refused(&site, TRIM, all.clone(), reason).await;
    site.run_failing("topic trim t -p 0 --before 3", 2, reason).await;

    // Trimming only the records before the open transaction needs no acceptance.
    assert_eq!(site.call(TRIM, json!({ "offset": 2 })).await["log_start_offset"], 2);
    let impact = dry_run(&site, TRIM, all.clone()).await;
    assert_eq!(site.call(&confirming(TRIM, &impact), all).await["log_start_offset"], 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_count_that_includes_dead_jobs_says_so() {
    let site = start_with_readers().await;
    let worker = Worker(site.cluster.http(0));
    worker.settle("reject", &worker.receive(2).await).await;
    worker.wait_for_counts(json!({ "dead": 2, "ready": 5 })).await;
    let reason = "queue q would lose 7 unfinished or dead jobs of topic t";
    assert_refused(&site, "DELETE /v1/topics/t", Value::Null, reason).await;
}
