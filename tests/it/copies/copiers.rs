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
        source.run_ok("topic trim in -p 0 --before 1").await;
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
async fn a_backup_whose_output_is_held_back_has_earlier_offsets() {
    let (source, target) = Site::pair().await;
    let (_dir, path) = backup_dir();
    let create = format!("backup create {path} --keep 1");
    let restore = format!("backup restore {path}");
    let mut copier = Copier::start(&source).await;
    copier.copy(&source).await;
    let mut unrelated = source.transactional_producer("unrelated").await;
    unrelated.produce("t", 0, &["open"]).await;
    // An open transaction that holds back no committed one leaves the offsets alone.
    assert!(!source.run_ok(&create).await.stderr.contains("group"));

    copier.copy(&source).await;
    source.commit("new", "in", 0, 4).await;
    for _second_backup_after_pruning in 0..2 {
        let stderr = source.run_ok(&create).await.stderr;
        assert!(stderr.contains("moves 2 groups (copier, new) back to the offsets of"), "{stderr}");
    }
    assert!(target.run_ok(&restore).await.plan_contains("moves 2 groups"));
    assert_eq!(target.visible("t", 0).await, "1");
    assert_eq!((offset(&target, "copier").await, offset(&target, "new").await), (Some(2), Some(1)));
    target.run_failing(&format!("{restore} --latest-offsets typo"), 3, "no offsets of group").await;
    target.run_ok(&format!("{restore} --latest-offsets new")).await;
    assert_eq!((offset(&target, "copier").await, offset(&target, "new").await), (Some(2), Some(4)));

    unrelated.abort().await;
    source.wait_for_stable_offset(6).await;
    assert_eq!(source.run_ok(&create).await.stderr, "");
    target.run_ok(&restore).await;
    assert_eq!(
        (target.visible("t", 0).await.as_str(), offset(&target, "copier").await),
        ("1 2", Some(3))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_advance_although_every_backup_meets_an_open_transaction() {
    let (source, target) = Site::pair().await;
    let (_dir, path) = backup_dir();
    let mut copier = Copier::start(&source).await;
    let mut unrelated = source.transactional_producer("unrelated").await;
    for (output, position) in [("", 1), ("1", 2)] {
        unrelated.produce("t", 0, &["open"]).await;
        copier.copy(&source).await;
        source.run_ok(&format!("backup create {path}")).await;
        target.run_ok(&format!("backup restore {path}")).await;
        assert_eq!(target.visible("t", 0).await, output);
        assert_eq!(
            offset(&target, "copier").await,
            Some(position),
            "the offset does not match the output"
        );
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
    for (until, output, position) in [(15, "1", 1), (35, "1 2 3", 3), (45, "1 2 3 4", 5)] {
        let restored = target.run_ok(&format!("backup restore {path} --until {until}")).await;
        assert_eq!(
            restored.plan_contains("moves 1 group (copier) back"),
            until < 45,
            "{restored:?}"
        );
        assert_eq!(target.visible("t", 0).await, output);
        assert_eq!(offset(&target, "copier").await, Some(position));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_advances_offsets_only_with_their_output() {
    let (source, target) = Site::pair().await;
    let mut copier = Copier::start(&source).await;
    let mut unrelated = source.transactional_producer("unrelated").await;
    unrelated.produce("t", 0, &["open"]).await;
    copier.copy(&source).await;
    let stderr = target.run_ok(&source.mirror_command("--once")).await.stderr;
    assert!(stderr.contains("committed transactions that are missing from t-0"), "{stderr}");
    assert_eq!(offset(&target, "copier").await, Some(1));

    // The new group gets its first offset in a round that has also read the copier's.
    source.commit("new", "in", 0, 4).await;
    let _mirror = target.spawn(&source.mirror_command(""));
    assert_eq!(eventually("the group is copied", async || offset(&target, "new").await).await, 1);
    assert_eq!(
        (target.visible("t", 0).await.as_str(), offset(&target, "copier").await),
        ("", Some(1))
    );

    unrelated.abort().await;
    eventually("the offsets are copied", async || {
        offset(&target, "copier").await.filter(|it| *it == 2)
    })
    .await;
    assert_eq!(target.visible("t", 0).await, "1");
}
