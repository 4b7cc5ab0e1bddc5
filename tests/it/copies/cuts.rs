//! A backup, a restore or a mirror shows a transaction completely or not at all.

use super::site::{COMPACTED, Site, assert_copied, backup_dir};
use crate::harness::eventually;
use crate::harness::transactions::TransactionalProducer;
use protocol::api::CHAINED_TRANSACTIONS_MAX;
use protocol::batch::Record;
use serde_json::{Value, json};

impl Site {
    /// Returns the values that a committed read of a partition gets now, each shortened to its
    /// first word.
    pub async fn visible(&self, topic: &str, partition: usize) -> String {
        let mut words = Vec::new();
        let mut next = "earliest".to_owned();
        loop {
            let path = format!("/v1/topics/{topic}/partitions/{partition}/records");
            let page = self.get(&format!("{path}?offset={next}&read=linearizable")).await;
            for record in page["records"].as_array().unwrap() {
                words
                    .extend(record["value"].as_str().unwrap().split(' ').next().map(str::to_owned));
            }
            if page["next_offset"] == page["last_stable_offset"] {
                return words.join(" ");
            }
            next = page["next_offset"].to_string();
        }
    }

    /// Waits until a partition ends at `end`, which shows that the markers before it are written.
    pub async fn await_markers(&self, end: u64) {
        self.wait_for_end_offset("t", 0, end).await;
    }

    async fn produce_at(&self, value: &str, timestamp: i64) {
        let records = json!({ "records": [{ "value": value, "timestamp": timestamp }] });
        self.call("POST /v1/topics/t/partitions/0/records", records).await;
    }
}

impl TransactionalProducer {
    /// Writes a record with a timestamp to a partition of `t`. Its key is its value.
    pub async fn write_at(&mut self, partition: i32, value: &str, timestamp: i64) {
        let value = Some(value.to_owned().into());
        let record = Record { timestamp, key: value.clone(), value, ..Record::default() };
        self.produce_records("t", partition, &[record]).await;
    }
}

/// Returns a source with the topic `t`, a target, and two producers.
async fn start_with_two_producers(
    flags: &str,
) -> (Site, Site, TransactionalProducer, TransactionalProducer) {
    let (source, target) = Site::pair().await;
    source.run_ok(&format!("topic create t -c retention.ms=-1 {flags}")).await;
    let first = source.transactional_producer("a").await;
    let second = source.transactional_producer("b").await;
    (source, target, first, second)
}

/// Commits a transaction of three large records and a small one to a partition, and leaves another
/// one open before the small one. `mirror --once` needs several requests for the large ones, and
/// then cannot read on.
async fn write_large(partition: i32, a: &mut TransactionalProducer, b: &mut TransactionalProducer) {
    for _ in 0..3 {
        a.produce("t", partition, &[&format!("large {}", "x".repeat(300_000))]).await;
    }
    b.produce("t", partition, &["other"]).await;
    a.produce("t", partition, &["small"]).await;
    a.commit().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_in_time_restore_ends_before_all_overlapping_transactions() {
    let (source, target, mut a, mut b) = start_with_two_producers("-p 1").await;
    let (_dir, path) = backup_dir();
    a.write_at(0, "whole", 10).await;
    a.commit().await;
    source.await_markers(2).await;
    source.produce_at("before", 20).await;
    a.write_at(0, "a1", 30).await;
    source.produce_at("between", 40).await;
    b.write_at(0, "b1", 50).await;
    a.write_at(0, "a2", 60).await;
    a.commit().await;
    a.write_at(0, "c1", 70).await;
    b.write_at(0, "b2", 80).await;
    b.commit().await;
    source.await_markers(11).await;
    a.write_at(0, "c2", 90).await;
    a.commit().await;
    source.await_markers(13).await;
    source.produce_at("after", 100).await;
    source.commit("reader", "t", 0, 14).await;
    source.run_ok("queue create q -t t --start latest").await;
    source.run_ok(&format!("backup create {path}")).await;

    for until in [35, 55, 75, 90] {
        let until = protocol::timestamp::to_text(until);
        let line = format!("backup restore {path} --until {until} --latest-offsets reader");
        let restored = target.run_ok(&line).await;
        assert!(restored.plan_contains("t-0 ends at offset 3 instead of"), "{restored:?}");
        assert!(!restored.plan_contains("across partitions"), "{restored:?}");
        assert_eq!(target.visible("t", 0).await, "whole before");
        let copy = target.topic("t").await.unwrap();
        assert_eq!((copy.partitions[0].end, copy.groups[&("reader".into(), 0)].0), (3, 3));
        assert_eq!(target.get("/v1/queues/q").await["partitions"][0]["start_offset"], 3);
    }
    let restored =
        target.run_ok(&format!("backup restore {path} --until 1970-01-01T00:00:00.1Z")).await;
    assert_eq!((restored.stderr.as_str(), &restored.result["records"]), ("", &json!(7)));
    assert_eq!(target.visible("t", 0).await, "whole before a1 between b1 a2 c1 b2 c2");
    target.run_ok(&format!("backup restore {path}")).await;
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_does_not_fall_back_to_an_offset_whose_output_lay_behind_an_open_transaction() {
    let (source, target, mut other, mut copier) = start_with_two_producers("-p 2").await;
    let (_dir, path) = backup_dir();
    source.produce_at("input", 10).await;
    other.write_at(1, "open", 20).await;
    copier.write_at(1, "output", 40).await;
    copier.send_offset("copier", "t", 0, 1).await;
    copier.commit().await;
    source.wait_for_end_offset("t", 1, 3).await;
    source.run_ok(&format!("backup create {path}")).await;
    other.commit().await;
    source.wait_for_end_offset("t", 1, 4).await;
    source.run_ok(&format!("backup create {path}")).await;

    let until = protocol::timestamp::to_text(30);
    target
        .run_ok(&format!("backup restore {path} --until {until} --accept-loss transactions"))
        .await;
    assert_eq!((&*target.visible("t", 0).await, &*target.visible("t", 1).await), ("input", ""));
    assert_eq!(target.topic("t").await.unwrap().groups[&("copier".into(), 0)].0, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_that_spans_an_open_one_is_in_the_backup_and_waits_for_the_next_pass() {
    let (source, restored, mut a, mut b) = start_with_two_producers("-p 1").await;
    let (_dir, path) = backup_dir();
    let mirrored = Site::start(1, &[]).await;
    source.produce("t", 0, "k=plain").await;
    a.produce("t", 0, &["debit"]).await;
    b.produce("t", 0, &["other"]).await;
    a.produce("t", 0, &["credit"]).await;
    a.commit().await;
    source.await_markers(5).await;
    let copy = async |restored: &Site| {
        let create = format!("backup create {path}");
        let once = source.mirror_command("--once");
        let (backup, pass) = tokio::join!(source.run_ok(&create), mirrored.run_ok(&once));
        assert_eq!(backup.stderr, "");
        restored.run_ok(&format!("backup restore {path}")).await;
        pass.stderr
    };
    let stderr = copy(&restored).await;
    let cause = "a transaction is open at offset 2 (transactional id b)";
    let warning = format!("t-0: offsets 1 to 4 are left out, because {cause}");
    assert!(stderr.contains(&warning), "{stderr}");
    assert_eq!(mirrored.visible("t", 0).await, "plain");
    assert_eq!(mirrored.partition("t", 0).await.end, 1);
    restored.wait_for_stable_offset(6).await;
    assert_eq!(restored.visible("t", 0).await, "plain debit credit");

    b.commit().await;
    source.await_markers(6).await;
    let restored = Site::start(1, &[]).await;
    assert_eq!(copy(&restored).await, "");
    assert_eq!(source.run_ok(&format!("backup verify {path}")).await.result["records"], 4);
    for target in [&restored, &mirrored] {
        assert_copied(&source, target, "t").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_of_several_requests_is_hidden_until_another_mirror_completes_it() {
    let (source, mut target, mut a, mut b) =
        start_with_two_producers("-p 1 -c segment.bytes=65536").await;
    write_large(0, &mut a, &mut b).await;
    let mirror = target.spawn(&source.mirror_command("--session-timeout 1s"));
    target.wait_for_end_offset("t", 0, 6).await;
    drop(mirror);
    target.cluster.terminate(0).await;
    target.cluster.start_node(0);
    assert_eq!(target.visible("t", 0).await, "", "a part of a transaction is visible");
    let stderr = target.run_ok("consume t --no-follow").await.stderr;
    assert!(stderr.contains("has copied only part of a transaction at offset 0"), "{stderr}");

    b.abort().await;
    source.await_markers(7).await;
    target.run_ok(&source.mirror_command("--once")).await;
    assert_eq!(target.visible("t", 0).await, "large large large small");
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forced_promotion_aborts_a_transaction_that_was_copied_in_part() {
    let (source, target, mut a, mut b) = start_with_two_producers("-p 1").await;
    source.produce("t", 0, "k=plain").await;
    write_large(0, &mut a, &mut b).await;
    target.run_ok(&source.mirror_command("--once")).await;
    target.wait_for_end_offset("t", 0, 4).await;
    let stderr = target.run_ok("mirror promote --force").await.stderr;
    assert!(
        stderr.contains("aborts the transactions that were copied only in part to t-0"),
        "{stderr}"
    );
    target.wait_for_stable_offset(5).await;
    assert_eq!(target.visible("t", 0).await, "plain");

    // Neither cluster can continue from the other: one has the transaction, and the other has
    // aborted it.
    b.commit().await;
    target.run_failing(&source.mirror_command("--once --adopt t"), 5, "then aborted").await;
    target.produce("t", 0, "k=own").await;
    assert_eq!(target.visible("t", 0).await, "plain own");
    source.run_failing(&target.mirror_command("--once"), 5, "copied only in part").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_without_a_promotion_aborts_the_unfinished_transactions_of_all_partitions() {
    let (source, target, mut a, mut b) = start_with_two_producers("-p 2").await;
    for partition in 0..2 {
        write_large(partition, &mut a, &mut b).await;
    }
    target.run_ok(&source.mirror_command("--once")).await;
    target.produce("t", 0, "k=own").await;
    assert_eq!(target.visible("t", 0).await, "own");
    eventually("no partition is held back", async || {
        (target.get("/v1/held-back").await["partitions"] == json!([])).then_some(())
    })
    .await;
    assert_eq!(target.visible("t", 1).await, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_continues_if_the_source_has_lost_the_marker_that_it_waits_for() {
    let (source, target, mut a, mut b) = start_with_two_producers("-p 1").await;
    write_large(0, &mut a, &mut b).await;
    target.run_ok(&source.mirror_command("--once")).await;
    b.commit().await;
    source.await_markers(7).await;
    source.produce("t", 0, "k=later").await;
    source.run_ok("topic trim t -p 0 --before 7 --yes").await;
    let stderr = target.run_ok(&source.mirror_command("--once")).await.stderr;
    assert!(stderr.contains("t-0 may show part of a transaction"), "{stderr}");
    assert_eq!(target.visible("t", 0).await, "later");
}

#[tokio::test(flavor = "multi_thread")]
async fn producers_that_always_overlap_lose_only_their_unfinished_transactions() {
    let (source, restored, a, b) = start_with_two_producers("-p 1").await;
    let (_dir, path) = backup_dir();
    let mirrored = Site::start(1, &[]).await;
    let mut producers = [a, b];
    let mut whole = Vec::new();
    producers[0].produce("t", 0, &["0"]).await;
    for number in 0..=CHAINED_TRANSACTIONS_MAX + 1 {
        let [current, next] = &mut producers;
        next.produce("t", 0, &[&(number + 1).to_string()]).await;
        current.produce("t", 0, &[&number.to_string()]).await;
        current.commit().await;
        source.await_markers(u64::from(3 * number + 4)).await;
        producers.swap(0, 1);
        whole.extend([number.to_string(), number.to_string()]);
    }
    let create = format!("backup create {path}");
    let once = source.mirror_command("--once");
    tokio::join!(source.run_ok(&create), mirrored.run_ok(&once));
    mirrored.run_ok("mirror promote --force").await;
    let restore = format!("backup restore {path}");
    assert!(restored.run_ok(&restore).await.plan_contains("aborts 1 transaction"));
    let repeated = restored.run_ok(&restore).await;
    assert!(!repeated.plan_contains("aborts"), "{repeated:?}");
    // A single pass lacks the last committed transaction, which ends behind the open one.
    for (target, count) in [(&restored, whole.len()), (&mirrored, whole.len() - 2)] {
        let records = target.partition("t", 0).await.records;
        let mut values: Vec<_> = records.iter().map(|it| it["value"].as_str().unwrap()).collect();
        let mut expected = whole[..count].to_vec();
        values.sort_unstable();
        expected.sort();
        assert_eq!(values, expected);
    }

    producers[0].commit().await;
    source.run_ok(&create).await;
    restored.run_failing(&restore, 5, "copied in part and then aborted").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_that_splits_a_transaction_between_partitions_needs_consent() {
    let (source, target, mut a, mut b) = start_with_two_producers("-p 2").await;
    let (dir, path) = backup_dir();
    b.write_at(1, "open", 5).await;
    a.write_at(0, "debit", 10).await;
    a.write_at(1, "credit", 20).await;
    a.commit().await;
    source.await_markers(2).await;
    let warning =
        "the cut is not consistent across partitions: transactions that are left out of t-1";
    target.run_ok(&source.mirror_command("--once")).await;
    target.run_failing("mirror promote --force", 5, "only some of its partitions").await;
    target.run_ok("mirror promote --force --accept-loss transactions").await;

    b.abort().await;
    source.wait_for_end_offset("t", 1, 4).await;
    let created = source.run_ok(&format!("backup create {path}")).await;
    assert_eq!(created.stderr, "");
    let target = Site::start(1, &[]).await;
    for (until, is_split) in [(10, false), (15, true), (25, false)] {
        let until = protocol::timestamp::to_text(until);
        let mut restore = format!("backup restore {path} --dry-run --until {until}");
        if is_split {
            target.run_failing(&restore, 5, "no backup has an earlier moment").await;
            restore += " --accept-loss transactions";
        }
        let plan = target.run_ok(&restore).await;
        assert_eq!(plan.plan_contains(warning), is_split, "{until}: {plan:?}");
    }

    // The manifests of releases before 0.7.0 have neither a moment nor a checksum.
    let name = created.result["snapshot"].as_str().unwrap();
    let file = dir.path().join(format!("snapshots/{name}.json"));
    let mut manifest: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    for field in ["moment_ms", "sha256"] {
        manifest.as_object_mut().unwrap().remove(field).unwrap();
    }
    std::fs::write(&file, manifest.to_string()).unwrap();
    let restore = format!("backup restore {path} --until {}", protocol::timestamp::to_text(15));
    target.run_failing(&restore, 5, "the backup has no moment").await;
    assert_eq!(target.topic("t").await, None);
    target.run_ok(&format!("{restore} --accept-loss transactions")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cut_in_a_compacted_range_needs_consent() {
    let (source, target, mut a, _) = start_with_two_producers(&format!("-p 1 {COMPACTED}")).await;
    let (_dir, path) = backup_dir();
    a.write_at(0, "debit", 10).await;
    a.write_at(0, "credit", 20).await;
    a.commit().await;
    source.await_markers(3).await;
    source.wait_for_compaction("t", 0).await;
    source.run_ok(&format!("backup create {path}")).await;
    let cut = format!("backup restore {path} --until {}", protocol::timestamp::to_text(15));
    let reason = "compaction has passed the time of --until in t-0";
    for flags in ["", "--dry-run", "--accept-loss transactions"] {
        target.run_failing(&format!("{cut} {flags}"), 5, reason).await;
    }
    assert_eq!(target.topic("t").await, None);
    let plan = target.run_ok(&format!("{cut} --dry-run --accept-loss records")).await;
    assert!(plan.plan_contains(reason), "{plan:?}");
    assert_eq!(target.run_ok(&format!("backup restore {path}")).await.stderr, "");
    assert_eq!(target.visible("t", 0).await, "debit credit");
}
