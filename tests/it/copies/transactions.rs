//! Backups and mirrors of topics with committed, aborted and open transactions.

use super::site::{Site, assert_copied, backup_dir};
use crate::harness::eventually;
use crate::harness::transactions::TransactionalProducer;
use crate::kafka::Connection;

impl Site {
    /// Starts a transactional producer for a cluster of one node.
    pub async fn transactional_producer(&self, id: &str) -> TransactionalProducer {
        let connection = Connection::connect(&self.cluster.nodes[0].kafka).await;
        TransactionalProducer::over(vec![connection], id).await
    }

    /// Waits until the last stable offset of `t-0` is `offset`.
    pub async fn wait_for_stable_offset(&self, offset: u64) {
        eventually("the markers are written", async || {
            let history = self.get("/v1/topics/t/partitions/0/history").await;
            (history["last_stable_offset"] == offset).then_some(())
        })
        .await;
    }

    /// Creates topic `t` with a committed, an aborted and an open transaction, and a plain record
    /// after them. Returns the producer `app`, whose transaction is open at offset 4.
    pub async fn write_transactions(&self) -> TransactionalProducer {
        self.run_ok("topic create t -p 1").await;
        let mut producer = self.transactional_producer("app").await;
        producer.produce("t", 0, &["committed"]).await;
        producer.commit().await;
        producer.produce("t", 0, &["aborted"]).await;
        producer.abort().await;
        assert_eq!(producer.produce("t", 0, &["open"]).await, 4);
        self.produce("t", 0, "k=plain").await;
        producer
    }
}

/// Asserts the end offset of `t-0` and the offsets of all its records, including uncommitted ones.
async fn assert_offsets(site: &Site, offsets: &[u64], end: u64) {
    let page = site.get("/v1/topics/t/partitions/0/records?offset=0&isolation=uncommitted").await;
    let records = page["records"].as_array().unwrap();
    let found: Vec<u64> = records.iter().map(|it| it["offset"].as_u64().unwrap()).collect();
    assert_eq!(found, offsets, "the copy has other records: {page}");
    assert_eq!([&page["high_watermark"], &page["last_stable_offset"]], [end, end], "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_announces_an_abort_only_where_it_writes() {
    let source = Site::start(1, &[]).await;
    let (_dir, path) = backup_dir();
    let _open = source.write_transactions().await;
    source.run_ok(&format!("backup create {path}")).await;
    let restore = format!("backup restore {path} --dry-run");
    let intact = source.run_ok(&format!("{restore} --rewind-groups")).await;
    assert!(intact.plan_contains("has lost no records"), "{intact:?}");
    assert!(!intact.plan_contains("aborts"), "{intact:?}");
    let beside = source.run_ok(&format!("{restore} --topic t --as copy")).await;
    assert!(beside.plan_contains("aborts 1 transaction"), "{beside:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_only_committed_records_and_an_open_transaction_costs_no_other() {
    let (source, target) = Site::pair().await;
    let (_dir, path) = backup_dir();
    let create = format!("backup create {path}");
    let restore = format!("backup restore {path}");
    let mut producer = source.write_transactions().await;
    assert_eq!(source.run_ok(&create).await.stderr, "");
    let early = Site::start(1, &[]).await;
    assert!(early.run_ok(&restore).await.plan_contains("aborts 1 transaction"));
    early.wait_for_stable_offset(7).await;
    assert_eq!(early.visible("t", 0).await, "committed plain");

    producer.commit().await;
    producer.produce("t", 0, &["aborted at the end"]).await;
    producer.abort().await;
    source.wait_for_stable_offset(9).await;
    let stderr = source.run_ok(&create).await.stderr;
    assert!(!stderr.contains("warning"), "{stderr}");
    source.run_ok(&format!("backup verify {path}")).await;
    target.run_ok(&restore).await;
    assert_offsets(&target, &[0, 4, 5], 9).await;
    assert_copied(&source, &target, "t").await;
    // The original contains everything that the backup does.
    source.run_ok(&restore).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_pass_ends_at_an_open_transaction_which_prevents_promotion() {
    let (source, target) = Site::pair().await;
    let mut producer = source.write_transactions().await;
    let stderr = target.run_ok(&source.mirror_command("--once")).await.stderr;
    // The records come first, because `.ci/nightly` expects a planted bug to fail this check.
    assert_offsets(&target, &[0], 4).await;
    assert!(stderr.contains("t-0: offsets 4 to 5 are left out"), "{stderr}");
    let promote = format!("mirror promote --from {}", source.address());
    target.run_failing(&promote, 5, "t-0 has an open transaction at offset 4").await;

    let mirror = target.spawn(&source.mirror_command(""));
    target.wait_for_end_offset("t", 0, 6).await;
    target.wait_for_status("t", |it| it["state"] == "mirroring" && it["lag_records"] == 0).await;
    assert_eq!(target.visible("t", 0).await, "committed");
    producer.abort().await;
    target.wait_for_end_offset("t", 0, 7).await;
    assert_offsets(&target, &[0, 4, 5], 7).await;
    assert_eq!(target.visible("t", 0).await, "committed plain");
    assert_eq!(mirror.terminate().await, Some(0));
    target.run_ok(&promote).await;
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_aborts_a_transaction_whose_marker_was_repacked_away() {
    let (source, target) = Site::pair().await;
    source.run_ok("topic create t -p 1 -c segment.ms=1").await;
    let mut producer = source.transactional_producer("app").await;
    producer.produce("t", 0, &["aborted"]).await;
    source.produce("t", 0, "k=plain").await;
    let mirror = target.spawn(&source.mirror_command(""));
    target.wait_for_end_offset("t", 0, 2).await;
    assert_eq!(mirror.terminate().await, Some(0));

    producer.produce("t", 0, &["aborted too"]).await;
    producer.abort().await;
    producer.produce("t", 0, &["committed"]).await;
    producer.commit().await;
    source.wait_for_stable_offset(6).await;
    // A topic that a queue reads is repacked.
    source.run_ok("queue create q -t t").await;
    eventually("the log is repacked", async || {
        let path = "/v1/topics/t/partitions/0/records?offset=0&isolation=uncommitted";
        (!source.get(path).await["records"].to_string().contains("aborted")).then_some(())
    })
    .await;

    target.run_ok(&source.mirror_command("--once")).await;
    assert_eq!(target.visible("t", 0).await, "plain committed");
}
