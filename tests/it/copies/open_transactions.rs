//! A running mirror copies past an open transaction, which may then end in any way.

use super::site::{COMPACTED, Site, assert_copied, backup_dir};
use crate::harness::eventually;
use crate::harness::transactions::TransactionalProducer;
use protocol::batch::Record;

/// Leaves a transaction of each producer open, writes a plain record behind them, and stops the
/// mirror once it has copied all of that.
async fn copy_open(flags: &str, names: &[&str]) -> (Site, Site, Vec<TransactionalProducer>) {
    let (source, target) = Site::pair().await;
    source.run_ok(&format!("topic create t -p 1 -c retention.ms=-1 {flags}")).await;
    let mut producers = Vec::new();
    for name in names {
        let mut producer = source.transactional_producer(name).await;
        producer.write_at(0, name, 10).await;
        producers.push(producer);
    }
    source.produce("t", 0, "k=plain").await;
    let mirror = target.spawn(&source.mirror_command(""));
    target.wait_for_end_offset("t", 0, names.len() as u64 + 1).await;
    assert_eq!(mirror.terminate().await, Some(0));
    assert_eq!(target.visible("t", 0).await, "");
    (source, target, producers)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_open_transaction_costs_a_forced_promotion_no_other_record_and_no_offset() {
    let (mut source, target) = Site::pair().await;
    source.run_ok("topic create t -p 2").await;
    let _mirror = target.spawn(&source.mirror_command(""));
    let mut open = source.transactional_producer("open").await;
    let mut transfers = source.transactional_producer("transfers").await;
    open.produce("t", 0, &["open"]).await;
    transfers.produce("t", 0, &["debit"]).await;
    transfers.produce("t", 1, &["credit"]).await;
    transfers.commit().await;
    source.await_markers(3).await;
    source.produce("t", 0, "k=plain").await;
    source.commit("reader", "t", 0, 4).await;
    eventually("the offset is copied", async || {
        let offsets = target.send("GET /v1/groups/reader/offsets", serde_json::Value::Null).await.1;
        (offsets["offsets"][0]["offset"] == 4).then_some(())
    })
    .await;
    source.cluster.kill(0);

    target.run_ok("mirror promote --force").await;
    target.wait_for_stable_offset(5).await;
    assert_eq!(target.visible("t", 0).await, "debit plain");
    assert_eq!(target.visible("t", 1).await, "credit");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_ends_with_an_abort_continues_after_a_restart() {
    let (source, mut target, mut producers) = copy_open("", &["a"]).await;
    producers[0].abort().await;
    source.await_markers(3).await;
    target.run_ok(&source.mirror_command("--once")).await;
    target.cluster.terminate(0).await;
    target.cluster.start_node(0);
    target.cluster.wait_until_healthy().await;

    producers[0].write_at(0, "next", 20).await;
    producers[0].commit().await;
    source.await_markers(5).await;
    target.run_ok(&source.mirror_command("--once")).await;
    assert_eq!(target.visible("t", 0).await, "plain next");
    target.run_ok(&format!("mirror verify --from {}", source.address())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_finds_the_decisions_whose_markers_compaction_has_removed() {
    let (source, target, mut producers) = copy_open(COMPACTED, &["a", "b", "c"]).await;
    producers[0].abort().await;
    producers[1].commit().await;
    producers[2].abort().await;
    source.await_markers(7).await;
    producers[0].write_at(0, "next", 20).await;
    producers[0].commit().await;
    source.await_markers(9).await;
    source.wait_for_compaction("t", 0).await;
    target.run_ok(&source.mirror_command("--once")).await;
    assert_eq!(target.visible("t", 0).await, "b plain next");
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_of_a_transaction_that_compaction_has_removed_are_copied_if_it_committed() {
    let (source, target) = Site::pair().await;
    source.run_ok(&format!("topic create t -p 1 {COMPACTED}")).await;
    source.produce("t", 0, "a=1 b=2 c=3").await;
    let mut committed = source.transactional_producer("committed").await;
    let mut aborted = source.transactional_producer("aborted").await;
    let tombstone = |key: &'static str| Record { key: Some(key.into()), ..Record::default() };
    committed.produce_records("t", 0, &[tombstone("a"), tombstone("b")]).await;
    committed.write_at(0, "k", 10).await;
    aborted.produce_records("t", 0, &[tombstone("c")]).await;
    source.produce("t", 0, "k=plain").await;
    let mirror = target.spawn(&source.mirror_command(""));
    target.wait_for_end_offset("t", 0, 8).await;
    assert_eq!(mirror.terminate().await, Some(0));

    // The two markers leave no empty offset for new tombstones.
    committed.commit().await;
    aborted.abort().await;
    source.await_markers(10).await;
    source.wait_for_compaction("t", 0).await;
    target.run_ok(&source.mirror_command("--once")).await;
    assert!(target.partition("t", 0).await.live_records().into_keys().eq(["c", "k"]));
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_continues_a_copy_although_it_has_no_abort_markers() {
    let (source, target, mut producers) = copy_open("", &["a", "b"]).await;
    producers[0].abort().await;
    source.await_markers(4).await;
    producers[0].write_at(0, "next", 20).await;
    producers[0].commit().await;
    producers[1].commit().await;
    source.await_markers(7).await;
    let (_dir, path) = backup_dir();
    source.run_ok(&format!("backup create {path}")).await;
    target.run_ok(&format!("backup restore {path}")).await;
    assert_eq!(target.visible("t", 0).await, "b plain next");
    assert_copied(&source, &target, "t").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_names_an_open_transaction_and_counts_no_copied_record_as_missing() {
    let (source, target) = Site::pair().await;
    source.run_ok("topic create t -p 1").await;
    let mut open = source.transactional_producer("stuck").await;
    open.produce("t", 0, &["open"]).await;
    source.produce("t", 0, "k=1 k=2 k=3").await;
    let _mirror = target.spawn(&source.mirror_command(""));
    target.wait_for_end_offset("t", 0, 4).await;

    let cause = "t-0 has an open transaction at offset 0 in the source";
    target.run_failing("mirror promote --timeout 5s", 5, cause).await;
    let promote = format!("mirror promote --from {} --timeout 5s", source.address());
    let stderr = target.run_failing(&promote, 5, cause).await.stderr;
    assert!(stderr.contains("stuck"), "{stderr}");

    target.wait_for_status("t", |it| it["state"] == "mirroring" && it["lag_records"] == 0).await;
    let stderr = target.run_ok("mirror promote --force").await.stderr;
    assert!(stderr.contains("; 0 records known to be missing"), "{stderr}");
    target.wait_for_stable_offset(5).await;
    assert_eq!(target.visible("t", 0).await, "1 2 3");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_advice_for_a_copy_whose_promotion_aborted_a_transaction_works() {
    let (source, target, mut producers) = copy_open("", &["a"]).await;
    target.run_ok("mirror promote --force").await;
    target.wait_for_stable_offset(3).await;
    producers[0].abort().await;
    source.await_markers(3).await;
    source.produce("t", 0, "k=late").await;

    let promote = format!("mirror promote --from {}", source.address());
    let advice = "delete the topic here and mirror it again";
    let stderr = target.run_failing(&promote, 5, advice).await.stderr;
    assert!(!stderr.contains("--adopt") && !stderr.contains("since its promotion"), "{stderr}");
    target.run_ok("topic delete t --yes").await;
    target.run_ok(&source.mirror_command("--once")).await;
    target.run_ok(&promote).await;
    assert_eq!(target.visible("t", 0).await, "plain late");
}
