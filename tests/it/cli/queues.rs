//! `ottla queue`, and queues in `ottla cluster export` and `apply`.

use super::transactions::{text_output, words_of};
use crate::copies::site::{Site, backup_dir};
use serde_json::json;

impl Site {
    /// Creates queue `q` on topic `t`, which has one partition of four records, with the
    /// dead-letter topic `dead`.
    pub async fn create_work_queue(&self) {
        self.run_ok("topic create t -p 1").await;
        self.run_ok("topic create dead -p 1").await;
        self.produce("t", 0, "a=one\n\u{1b}[2J b=two c=three d=four").await;
        self.run_ok("queue create q -t t --lock 1h --dead-letter-topic dead -c backoff_ms=0").await;
    }

    /// Receives the next record of `q`, which must have this offset, and returns its receipt.
    pub async fn receive_offset(&self, offset: u64) -> String {
        let job = self.run_ok("queue receive q --wait 5m").await.result;
        assert_eq!(job["offset"], offset, "{job}");
        job["receipt"].as_str().unwrap().to_owned()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_receives_retries_and_redrives_records() {
    let site = Site::start(1, &[]).await;
    site.create_work_queue().await;
    site.run_ok("queue alter q --delete dead_letter_topic").await;
    let line = text_output(&site, "queue receive q --wait 5m").await;
    assert!(line.lines().count() == 1 && !line.contains('\u{1b}'), "{line:?}");
    let (receipt, _) = line.split_once(" one").unwrap();
    site.run_ok(&format!("queue extend q {receipt} --lock 2h")).await;
    site.run_ok(&format!("queue release q {receipt}")).await;
    site.run_failing(&format!("queue release q {receipt}"), 5, "the lock is lost").await;
    for (offset, action) in (0..).zip(["reject --reason bad", "release --delay 1h", "ack"]) {
        let receipt = site.receive_offset(offset).await;
        site.run_ok(&format!("queue {action} q {receipt}")).await;
    }
    for command in ["queue list", "top --once --interval 1ms"] {
        let text = words_of(&site, command).await;
        let table = "QUEUE READY LOCKED DELAYED DEAD TOPICS OLDEST READY q 1 0 1 1 t ";
        assert!(text.contains(table) && text.ends_with('s'), "{text}");
    }
    let dead = words_of(&site, "queue dead q").await;
    assert!(dead.contains("REASON t 0 0 2 ") && dead.ends_with(" rejected: bad"), "{dead}");
    let text = words_of(&site, "queue describe q").await;
    assert!(text.contains("lock_ms 3600000") && text.contains("t 0 1 4 1 0 1 1"), "{text}");
    for (flags, count) in [("-t t -p 0 -o 3", 0), ("-t t -p 0", 1), ("", 0)] {
        assert_eq!(
            site.run_ok(&format!("queue redrive q {flags}")).await.result["redriven"],
            count
        );
    }
    assert_eq!(text_output(&site, "queue receive q -n 9 --ack").await.lines().count(), 2);

    assert_eq!(words_of(&site, "queue reset q --to -2").await, "TOPIC PARTITION FROM TO t 0 1 2");
    assert_eq!(text_output(&site, "queue receive q").await, "");
    site.run_ok("queue reset q --to -2 --execute --yes").await;
    site.receive_offset(2).await;
    site.run_ok("queue delete q --yes").await;
    site.run_failing("queue describe q", 3, "ottla queue list").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_and_topic_commands_point_to_the_queue() {
    let site = Site::start(1, &[]).await;
    site.create_work_queue().await;
    site.run_failing("group describe q", 3, "q is a queue").await;
    site.run_failing("produce q", 3, "q is a queue; use one of the topics that it reads: t").await;
    for (line, hint) in [
        ("queue send q", "ottla produce TOPIC"),
        ("queue purge q", "ottla queue reset"),
        ("acl allow u read --queue q", "use --group"),
    ] {
        site.run_failing(line, 2, hint).await;
    }
    for (line, hint) in [
        ("POST /v1/queues/q/records", "POST /v1/topics/{topic}/records"),
        ("POST /v1/queues/q/receive?wait_ms=1", "belong in the JSON body"),
    ] {
        let (_, error) = site.send(line, json!({})).await;
        assert!(error["message"].as_str().unwrap().contains(hint), "{error}");
    }

    site.run_ok("topic create u -p 1").await;
    site.produce("u", 0, "a=1").await;
    site.run_ok("queue alter q --add-topic u --order-by-key").await;
    let warning = site.run_ok("topic add-partitions t -p 2 --yes").await.stderr;
    assert!(warning.contains("queue q is ordered by key"), "{warning}");
    let warning = site.run_ok("topic delete t --yes").await.stderr;
    assert!(warning.contains("queue q would lose 4 unfinished jobs of topic t"), "{warning}");
    let warning = site.run_ok("topic delete dead --yes").await.stderr;
    assert!(warning.contains("queue q would lose its dead-letter topic dead"), "{warning}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_gets_a_clear_error_and_changes_nothing() {
    let site = Site::start(1, &[]).await;
    site.create_work_queue().await;
    let definition = async || {
        let view = site.get("/v1/queues/q").await;
        ["topics", "overrides", "counts"].map(|field| view[field].clone())
    };
    let before = definition().await;
    for (line, code, cause) in [
        ("create q -t dead", 5, "already exists"),
        ("create other -t missing", 3, "ottla topic create"),
        ("create other -t t --lock 1ms", 1, "must be 100 to"),
        ("alter q", 2, "no change"),
        ("alter q --start latest", 2, "--add-topic"),
        ("alter q --set colour=red", 2, "its settings are"),
        ("alter q --lock 1m --delete lock_ms", 2, "twice"),
        ("alter q --remove-topic dead", 3, "does not read"),
        ("receive q -n 1001", 1, "1 to 1000"),
        ("ack q nonsense", 1, "not a receipt"),
        ("reset q --to latest -t dead --execute", 3, "does not read"),
    ] {
        site.run_failing(&format!("queue {line}"), code, cause).await;
    }
    site.run_ok("queue create q -t dead --if-not-exists").await;
    let request = json!({"topics": ["dead"], "create_only": true});
    assert_eq!(site.send("PUT /v1/queues/q", request).await.0, 409);
    assert_eq!(definition().await, before);
    assert_eq!(site.get("/v1/queues").await["queues"].as_array().unwrap().len(), 1);

    site.run_ok("topic create u -p 1").await;
    let view = site
        .run_ok(
            "queue alter q --add-topic u --remove-topic t --order-by-key -c backoff_ms=2s --yes",
        )
        .await
        .result;
    assert_eq!(view["topics"], json!(["u"]));
    let values = ["order_by_key", "backoff_ms", "lock_ms"].map(|name| &view["config"][name]);
    assert_eq!(json!(values), json!([true, 2000, 3_600_000]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exported_queue_is_applied_idempotently() {
    let (source, target) = Site::pair().await;
    let (_dir, dir) = backup_dir();
    source.create_work_queue().await;
    let file = format!("{dir}/cluster.toml");
    let exported = text_output(&source, "cluster export").await;
    let apply = format!("cluster apply {file}");
    std::fs::write(&file, &exported).unwrap();
    assert!(target.run_ok(&apply).await.plan_contains("+ queue q"));
    assert_eq!(target.run_ok(&apply).await.plan, [""; 0]);
    assert_eq!(text_output(&target, "cluster export").await, exported);

    std::fs::write(&file, text_output(&source, "cluster export --offsets").await).unwrap();
    source.run_ok("queue receive q --ack --wait 5m").await;
    let receipt = source.receive_offset(1).await;
    source.run_failing(&apply, 5, "stop its workers").await;
    source.run_ok(&format!("queue ack q {receipt}")).await;
    assert_eq!(source.run_ok(&apply).await.plan, ["~ queue q: 1 start offset"]);
    source.receive_offset(0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn of_concurrent_changes_to_a_queue_none_is_lost() {
    let site = Site::start(1, &[]).await;
    let topics = ["a", "b", "c", "d"];
    for topic in topics {
        site.run_ok(&format!("topic create {topic} -p 1")).await;
    }
    let create =
        |topic| site.send("PUT /v1/queues/q", json!({"topics": [topic], "create_only": true}));
    let responses = futures::future::join_all(topics.map(create)).await;
    let created: Vec<_> = responses.iter().filter(|(status, _)| *status != 409).collect();
    assert_eq!(created.len(), 1, "{responses:?}");
    assert_eq!(site.get("/v1/queues/q").await["topics"], created[0].1["topics"]);

    let lines = topics.map(|topic| format!("queue alter q --add-topic {topic}"));
    futures::future::join_all(lines.iter().map(|line| site.run_ok(line))).await;
    assert_eq!(site.get("/v1/queues/q").await["topics"], json!(topics));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_schedules_records_and_gives_one_back() {
    let site = Site::start(1, &[]).await;
    let (_dir, dir) = backup_dir();
    let file = format!("{dir}/job");
    std::fs::write(&file, "job\n").unwrap();
    site.run_ok("topic create t -p 1 -c retention.ms=7d").await;
    site.run_ok("queue create q -t t --lock 1h").await;
    site.run_ok("queue create late -t t --delay 1h").await;
    site.run_failing("queue alter late --delay 8d", 1, "would lose every record").await;
    site.run_failing(&format!("produce t {file} --delay 8d"), 1, "retention").await;
    site.run_ok(&format!("produce t {file} --delay 1h")).await;
    site.run_ok(&format!("produce t {file} --deliver-at 2020-01-01T00:00:00Z")).await;

    let receipt = site.receive_offset(1).await;
    site.run_ok(&format!("queue release q {receipt} --no-count")).await;
    assert_eq!(site.run_ok("queue receive q --wait 5m").await.result["delivery_count"], 1);
    assert_eq!(site.run_ok("queue describe q").await.result["scheduled"], 1);
    assert_eq!(text_output(&site, "queue receive late").await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_script_cancels_jobs_and_is_warned_before_it_loses_one() {
    let site = Site::start(1, &[]).await;
    site.run_ok("topic create t -p 1").await;
    site.run_ok("queue create q -t t --lock 1h").await;
    let due_ms = jiff::Timestamp::now().as_millisecond() + 86_400_000;
    let jobs =
        ["a+/", "b", "c"].map(|key| json!({ "key": key, "value": "", "deliver_at": due_ms }));
    site.call("POST /v1/topics/t/records", json!({ "records": jobs })).await;
    assert_eq!(site.run_ok("queue scheduled q --key a+/").await.result[0]["offset"], 0);
    assert_eq!(site.run_ok("queue cancel q --key a+/").await.result[0]["status"], "cancelled");
    site.run_failing("queue cancel q --key a+/", 3, "no waiting job").await;
    assert_eq!(site.run_ok("queue run q -t t -p 0 -o 1").await.result[0]["status"], "ready");
    site.receive_offset(1).await;
    site.run_failing("queue cancel q -t t -p 0 -o 0,1", 5, "1 job could not be changed").await;
    assert_eq!(site.run_ok("queue describe q").await.result["next_due_at"], due_ms);

    let (_dir, dir) = backup_dir();
    let declaration = "[topics.t]\npartitions = 1\nreplication_factor = 1\nconfig = { \"retention.ms\" = \"3600000\" }\n";
    std::fs::write(format!("{dir}/cluster.toml"), declaration).unwrap();
    for command in [
        &format!("cluster apply {dir}/cluster.toml --dry-run"),
        "queue reset q --to latest",
        "topic alter t --set retention.ms=1h --yes",
        "topic trim t -p 0 --before latest --yes",
    ] {
        let run = site.run_ok(command).await;
        assert!(run.stderr.contains("would lose 1 scheduled job of"), "{command}: {}", run.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_restored_under_another_name_repeats_no_job() {
    let site = Site::start(1, &[]).await;
    let (_dir, location) = backup_dir();
    site.create_work_queue().await;
    site.commit("g", "t", 0, 2).await;
    site.run_ok(&format!("backup create {location}")).await;
    let saved = site.partition("t", 0).await;
    site.produce("t", 0, "e=five").await;

    let restore = format!("backup restore {location} --topic t --as");
    site.run_failing(&format!("{restore} old --topic dead"), 2, "a single --topic").await;
    site.produce("dead", 0, "other=record").await;
    site.run_failing(&format!("{restore} dead"), 5, "does not match").await;
    for records in [4, 0] {
        assert_eq!(site.run_ok(&format!("{restore} old")).await.result["records"], records);
        assert_eq!(site.partition("old", 0).await, saved);
    }
    site.wait_for_end_offset("t", 0, 5).await;
    assert_eq!(site.get("/v1/queues/q").await["topics"], json!(["t"]));
    assert!(!words_of(&site, "group describe g").await.contains(" old "));
    assert!(site.try_produce("old").await.is_success());
}
