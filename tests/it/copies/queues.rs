//! Queues in backups and mirrors: a copy resumes at the first unfinished record, and is not rewound.

use super::site::{Site, backup_dir};
use crate::harness::eventually;
use serde_json::Value;

async fn finish(site: &Site, offset: u64) {
    let receipt = site.receive_offset(offset).await;
    site.run_ok(&format!("queue ack q {receipt}")).await;
}

async fn start_offset(site: &Site) -> Option<u64> {
    site.cluster.get(0, "/v1/queues/q").await?["partitions"][0]["start_offset"].as_u64()
}

async fn settings(site: &Site) -> Value {
    site.get("/v1/queues/q").await["overrides"].take()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_queue_resumes_at_its_first_unfinished_record() {
    let ((source, target), (_dir, path)) = (Site::pair().await, backup_dir());
    source.create_work_queue().await;
    finish(&source, 0).await;
    source.receive_offset(1).await;
    finish(&source, 2).await;
    source.run_ok(&format!("backup create {path}")).await;
    let restore = format!("backup restore {path}");
    let partial = target.run_ok(&format!("{restore} --topic t --dry-run")).await;
    assert!(
        partial.plan_contains("+ queue q") && partial.plan_contains("no topic dead"),
        "{partial:?}"
    );
    assert!(!target.run_ok(&format!("{restore} --topic dead")).await.plan_contains("queue"));

    target.commit("q", ("dead", 0), 0).await;
    target.run_failing(&restore, 5, "a consumer group of that name").await;
    assert!(target.topic("t").await.is_none());
    target.run_ok("group delete q").await;
    target.run_ok(&restore).await;
    assert_eq!(settings(&target).await, settings(&source).await);
    finish(&target, 1).await;
    assert!(target.run_ok(&restore).await.plan_contains("keeps its later start offsets"));

    let (receipt, rewind) = (target.receive_offset(2).await, format!("{restore} --rewind-groups"));
    target.run_failing(&rewind, 5, "has locked records").await;
    target.run_ok(&format!("queue ack q {receipt}")).await;
    target.run_ok(&rewind).await;
    target.receive_offset(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_neither_rewinds_a_queue_nor_resets_it_needlessly() {
    let (source, target) = Site::pair().await;
    source.create_work_queue().await;
    finish(&source, 0).await;
    let once = source.mirror_command("--once");
    assert!(target.run_ok(&source.mirror_command("--dry-run")).await.plan_contains("+ queue q"));
    assert_eq!(start_offset(&target).await, None);
    target.run_ok(&once).await;
    assert!(!target.run_ok(&once).await.plan_contains("queue"));

    let receipt = target.receive_offset(1).await;
    finish(&source, 1).await;
    source
        .run_ok("queue alter q --delete dead_letter_topic --set share.session.timeout.ms=1m")
        .await;
    assert!(target.run_ok(&once).await.plan_contains("locked records"));
    assert_eq!(settings(&target).await, settings(&source).await);
    target.run_ok(&format!("queue release q {receipt}")).await;
    assert!(target.run_ok(&once).await.plan_contains("~ queue q: 1 start offset"));

    source.run_ok("queue reset q --to earliest --execute").await;
    assert!(target.run_ok(&once).await.plan_contains("ahead of the source"));
    target.receive_offset(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_waits_for_the_start_offsets_of_queues() {
    let (source, target) = Site::pair().await;
    source.create_work_queue().await;
    let mut mirror = target.spawn(&source.mirror_command(""));
    for offset in 0..2 {
        eventually("the queue is copied", async || {
            start_offset(&target).await.filter(|it| *it == offset)
        })
        .await;
        finish(&source, offset).await;
    }
    target.run_ok("mirror promote --timeout 5m").await;
    assert_eq!(mirror.wait_for_exit().await, Some(0));
    target.receive_offset(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_without_queues_gets_the_records_and_a_warning() {
    let (source, target) =
        tokio::join!(Site::start(1, &[]), Site::start(1, &["--feature-level", "2"]));
    let (_dir, path) = backup_dir();
    source.create_work_queue().await;
    source.run_ok(&format!("backup create {path}")).await;
    for line in [format!("backup restore {path}"), source.mirror_command("--once")] {
        let stderr = target.run_ok(&line).await.stderr;
        assert!(
            stderr.contains("skipped 1 queue (q): the target cluster is below feature level 3"),
            "{stderr}"
        );
    }
    assert_eq!(target.partition("t", 0).await.end, 4);
    target.run_failing("queue describe q", 5, "feature level 3").await;
}
