//! The group offsets of a backup or a mirror are never ahead of the output that was committed with
//! them.

use super::site::{Site, backup_dir};
use crate::harness::eventually;
use crate::harness::transactions::TransactionalProducer;

/// An exactly-once copier from topic `in` to topic `t`.
struct Copier {
    producer: TransactionalProducer,
    copied: i64,
}

impl Copier {
    /// Creates the topics. The input starts at offset 1.
    async fn start(source: &Site) -> Self {
        source.run_ok("topic create in -p 1 -c retention.ms=-1").await;
        source.run_ok("topic create t -p 1 -c retention.ms=-1").await;
        let record = serde_json::json!({ "value": "input", "timestamp": 1 });
        let records = serde_json::json!({ "records": vec![record; 5] });
        source.call("POST /v1/topics/in/partitions/0/records", records).await;
        source.run_ok("topic trim in -p 0 --before 1 --yes").await;
        Self { producer: source.transactional_producer("copier").await, copied: 1 }
    }

    /// Copies one record. Its output has the timestamp `10 * offset`.
    async fn copy(&mut self, source: &Site) {
        self.producer.write_at(0, &self.copied.to_string(), 10 * self.copied).await;
        self.copied += 1;
        self.producer.send_offset("copier", "in", 0, self.copied).await;
        self.producer.commit().await;
        eventually("the transaction is complete", async || {
            (source.get("/v1/transactions/copier").await["state"] == "committed").then_some(())
        })
        .await;
    }
}

async fn offset(site: &Site, group: &str) -> Option<u64> {
    let offsets = site.cluster.get(0, &format!("/v1/groups/{group}/offsets")).await?;
    offsets["offsets"][0]["offset"].as_u64()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_holds_back_no_output_and_moves_no_group() {
    let source = Site::start(1, &[]).await;
    let (_dir, path) = backup_dir();
    let mut copier = Copier::start(&source).await;
    let mut unrelated = source.transactional_producer("unrelated").await;
    source.commit("new", "in", 0, 4).await;
    // The second backup must not reuse the record of the transaction that was aborted since.
    for (output, position) in [("1", 2), ("1 2", 3)] {
        unrelated.produce("t", 0, &["open"]).await;
        copier.copy(&source).await;
        assert_eq!(source.run_ok(&format!("backup create {path} --keep 1")).await.stderr, "");
        let target = Site::start(1, &[]).await;
        target.run_ok(&format!("backup restore {path}")).await;
        eventually("the output is readable", async || {
            (target.visible("t", 0).await == output).then_some(())
        })
        .await;
        let offsets = (offset(&target, "copier").await, offset(&target, "new").await);
        assert_eq!(offsets, (Some(position), Some(4)));
        unrelated.abort().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_in_time_restore_takes_the_offsets_of_a_backup_whose_output_it_has() {
    let (source, target) = Site::pair().await;
    let (_dir, path) = backup_dir();
    let mut copier = Copier::start(&source).await;
    for _ in 0..2 {
        copier.copy(&source).await;
        copier.copy(&source).await;
        source.run_ok(&format!("backup create {path}")).await;
    }
    // The first backup's moment is later than these times, so the groups go back on their own.
    for (until, output, position) in [(15, "1", 1), (35, "1 2 3", 3), (45, "1 2 3 4", 5)] {
        let time = protocol::timestamp::to_text(until);
        let restore = format!("backup restore {path} --until {time} --rewind-groups");
        let restored = target.run_ok(&restore).await;
        assert_eq!(target.visible("t", 0).await, output);
        let found = offset(&target, "copier").await;
        assert_eq!(found, Some(position), "the offset does not match the output");
        let is_moved = restored.plan_contains("moves 1 group (copier) back");
        assert_eq!(is_moved, until < 45, "{restored:?}");
    }
    let restore = format!("backup restore {path} --latest-offsets typo");
    target.run_failing(&restore, 3, "no offsets of group").await;

    // The group is ahead of the output at an earlier time, and only the user may move it back.
    target.run_ok("topic delete t --yes").await;
    let restore = format!("backup restore {path} --until {}", protocol::timestamp::to_text(35));
    target.run_failing(&restore, 5, "group copier").await;
    assert_eq!(target.topic("t").await, None);
    for (flag, position) in [("--accept-loss offsets", 5), ("--rewind-groups", 3)] {
        target.run_ok(&format!("{restore} {flag}")).await;
        assert_eq!(offset(&target, "copier").await, Some(position), "{flag}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_advances_offsets_only_with_their_output() {
    let (mut source, target) = Site::pair().await;
    let mut copier = Copier::start(&source).await;
    let mut unrelated = source.transactional_producer("unrelated").await;
    unrelated.produce("t", 0, &["open"]).await;
    copier.copy(&source).await;
    let stderr = target.run_ok(&source.mirror_command("--once")).await.stderr;
    assert!(stderr.contains("committed transactions that are missing from t-0"), "{stderr}");
    assert_eq!(offset(&target, "copier").await, Some(1));

    // A running mirror copies the output from behind the open transaction, and then the offset.
    let _mirror = target.spawn(&source.mirror_command(""));
    eventually("the offsets are copied", async || {
        offset(&target, "copier").await.filter(|committed| *committed == 2)
    })
    .await;
    assert_eq!(target.visible("t", 0).await, "");
    source.cluster.kill(0);
    target.run_ok("mirror promote --force").await;
    target.wait_for_stable_offset(4).await;
    assert_eq!(target.visible("t", 0).await, "1");
}
