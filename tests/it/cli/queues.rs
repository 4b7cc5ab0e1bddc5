//! `ottla queue`, and queues in `ottla cluster export` and `apply`.

use super::transactions::{stdout_of, words_of};
use crate::copies::site::{Site, backup_dir};
use serde_json::json;

impl Site {
    /// Creates queue `q` on topic `t`, which has one partition of four records, with the dead-letter topic `dead`.
    pub async fn create_work_queue(&self) {
        self.run_ok("topic create t -p 1").await;
        self.run_ok("topic create dead -p 1").await;
        self.produce("t", 0, "a=one\n\u{1b}[2J b=two c=three d=four").await;
        self.run_ok("queue create q -t t --lock 1h --dead-letter-topic dead").await;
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
    let line = stdout_of(&site, "queue receive q --wait 5m").await;
    assert!(line.lines().count() == 1 && !line.contains('\u{1b}'), "{line:?}");
    let (receipt, _) = line.split_once(" one").unwrap();
    site.run_ok(&format!("queue extend q {receipt} --lock 2h")).await;
    site.run_ok(&format!("queue release q {receipt}")).await;
    site.run_failing(&format!("queue release q {receipt}"), 5, "the lock is lost").await;
    for (offset, action) in (0..).zip(["reject --reason bad", "release --delay 1h", "ack"]) {
        let receipt = site.receive_offset(offset).await;
        site.run_ok(&format!("queue {action} q {receipt}")).await;
    }
    assert_eq!(
        words_of(&site, "queue list").await,
        "QUEUE READY LOCKED DELAYED DEAD TOPICS q 1 0 1 1 t"
    );
    let text = words_of(&site, "queue describe q").await;
    assert!(text.contains("lock_ms 3600000") && text.contains("t 0 1 4 1 0 1 1"), "{text}");
    for (flags, count) in [("-t t -p 0 -o 3", 0), ("-t t -p 0", 1), ("", 0)] {
        assert_eq!(
            site.run_ok(&format!("queue redrive q {flags}")).await.result["redriven"],
            count
        );
    }
    assert_eq!(stdout_of(&site, "queue receive q -n 9 --ack").await.lines().count(), 2);

    assert_eq!(words_of(&site, "queue reset q --to -2").await, "TOPIC PARTITION FROM TO t 0 1 2");
    assert_eq!(stdout_of(&site, "queue receive q").await, "");
    site.run_ok("queue reset q --to -2 --execute").await;
    site.receive_offset(2).await;
    site.run_ok("queue delete q").await;
    site.run_failing("queue describe q", 3, "ottla queue list").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_and_topic_commands_point_to_the_queue() {
    let site = Site::start(1, &[]).await;
    site.create_work_queue().await;
    site.run_failing("group describe q", 3, "q is a queue").await;
    let warning = site.run_ok("topic delete dead").await.stderr;
    assert!(warning.contains("dead is the dead-letter topic of queue q"), "{warning}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_gets_a_clear_error_and_changes_nothing() {
    let site = Site::start(1, &[]).await;
    site.create_work_queue().await;
    let before = site.get("/v1/queues").await;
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
    assert_eq!(site.get("/v1/queues").await, before);

    site.run_ok("topic create u -p 1").await;
    let view = site
        .run_ok("queue alter q --add-topic u --remove-topic t --order-by-key -c backoff_ms=2s")
        .await
        .result;
    assert_eq!(view["topics"], json!(["u"]));
    let values = ["order_by_key", "backoff_ms", "lock_ms"].map(|name| &view["config"][name]);
    assert_eq!(json!(values), json!([true, 2000, 3_600_000]));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exported_queue_is_applied_idempotently() {
    let ((source, target), (_dir, dir)) = (Site::pair().await, backup_dir());
    source.create_work_queue().await;
    let (file, exported) =
        (format!("{dir}/cluster.toml"), stdout_of(&source, "cluster export").await);
    let apply = format!("cluster apply {file}");
    std::fs::write(&file, &exported).unwrap();
    assert!(target.run_ok(&apply).await.plan_contains("+ queue q"));
    assert_eq!(target.run_ok(&apply).await.plan, [""; 0]);
    assert_eq!(stdout_of(&target, "cluster export").await, exported);

    std::fs::write(&file, stdout_of(&source, "cluster export --offsets").await).unwrap();
    source.run_ok("queue receive q --ack --wait 5m").await;
    let receipt = source.receive_offset(1).await;
    source.run_failing(&apply, 5, "stop its workers").await;
    source.run_ok(&format!("queue ack q {receipt}")).await;
    assert_eq!(source.run_ok(&apply).await.plan, ["~ queue q: 1 start offset"]);
    source.receive_offset(0).await;
}
