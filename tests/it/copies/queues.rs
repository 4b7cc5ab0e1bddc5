//! Queues in backups and mirrors: a copy has the progress of its source, and the work of its own
//! workers is not undone.

use super::site::{Site, backup_dir};
use crate::harness::cli::run_at;
use crate::harness::eventually;
use serde_json::{Value, json};
use std::time::Instant;
use testbed::{Direct, Proxy, Wire, forward};
use tokio_util::sync::CancellationToken;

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
    let (source, target) = Site::pair().await;
    let (_dir, path) = backup_dir();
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

    target.commit("q", "dead", 0, 0).await;
    target.run_failing(&restore, 5, "a consumer group of that name").await;
    assert!(target.topic("t").await.is_none());
    target.run_ok("group delete q --yes").await;
    target.run_ok(&restore).await;
    assert_eq!(settings(&target).await, settings(&source).await);
    finish(&target, 1).await;
    assert!(target.run_ok(&restore).await.plan_contains("keeps its later start offsets"));

    let receipt = target.receive_offset(3).await;
    let rewind = format!("{restore} --rewind-groups");
    target.run_failing(&rewind, 5, "has locked records").await;
    target.run_ok(&format!("queue ack q {receipt}")).await;
    target.run_ok(&rewind).await;
    target.receive_offset(1).await;
}

/// Starts a proxy for `target` whose requests pass through `wire`.
fn intercept(target: &str, wire: impl Wire + Clone + Send + 'static) -> Proxy {
    Proxy::start(target, |client, server| forward(client, server, wire, Direct)).unwrap()
}

/// A request for the statuses of `q` sets `held`, and waits for `released`.
#[derive(Clone, Default)]
struct HoldStatuses {
    held: CancellationToken,
    released: CancellationToken,
}

impl Wire for HoldStatuses {
    async fn admit(&self, chunk: &mut Vec<u8>) -> Instant {
        if chunk.starts_with(b"GET /v1/queues/q/progress ") {
            self.held.cancel();
            self.released.cancelled().await;
        }
        Instant::now()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_the_progress_of_a_partition_that_fails_over_meanwhile() {
    let (mut source, target) = tokio::join!(Site::start(3, &[]), Site::start(1, &[]));
    let (_dir, path) = backup_dir();
    source.create_work_queue().await;
    source.receive_offset(0).await;
    finish(&source, 1).await;
    source.cluster.wait_until_in_sync("t").await;
    let leader = source.cluster.leader("t", 0).await;
    let hold = HoldStatuses::default();
    let proxy = intercept(&source.cluster.nodes[(leader + 1) % 3].http, hold.clone());
    let HoldStatuses { held, released } = hold;
    let fail_over = async {
        eventually("the backup asks for the statuses", async || held.is_cancelled().then_some(()))
            .await;
        source.cluster.kill(leader);
        released.cancel();
    };
    let backup = ["backup", "create", &path];
    let (output, ()) = tokio::join!(run_at(&proxy.address, &backup), fail_over);
    assert!(output.status.success(), "{output:?}");

    target.run_ok(&format!("backup restore {path}")).await;
    target.receive_offset(0).await;
    target.receive_offset(2).await;
}

/// Makes the requests that start with `GET /v1/queues/q` and this suffix name an unknown queue, as
/// `q` is to a node whose metadata lags.
#[derive(Clone)]
struct HideQueue(&'static str);

impl Wire for HideQueue {
    async fn admit(&self, chunk: &mut Vec<u8>) -> Instant {
        const PREFIX: &str = "GET /v1/queues/";
        if chunk.starts_with(format!("{PREFIX}q{}", self.0).as_bytes()) {
            chunk[PREFIX.len()] = b'x';
        }
        Instant::now()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_and_a_restore_fail_if_they_omit_the_progress_of_a_queue() {
    let (source, target) = Site::pair().await;
    let (_dir, path) = backup_dir();
    source.create_work_queue().await;
    source.run_ok(&format!("backup create {path}")).await;
    target.run_ok(&format!("backup restore {path}")).await;
    source.receive_offset(0).await;
    finish(&source, 1).await;

    for (site, command, hidden) in
        [(&source, "create", "/progress/"), (&target, "restore", "/progress ")]
    {
        let proxy = intercept(site.address(), HideQueue(hidden));
        let output = run_at(&proxy.address, &["backup", command, &path]).await;
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{command}: {stderr}");
        assert!(stderr.contains("the progress of queue \"q\" in t-0"), "{command}: {stderr}");
        site.run_ok(&format!("backup {command} {path}")).await;
    }
    target.receive_offset(0).await;
    target.receive_offset(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failover_is_refused_while_the_progress_of_a_queue_cannot_be_copied() {
    let (source, target) = Site::pair().await;
    source.create_work_queue().await;
    target.run_ok(&source.mirror_command("--once")).await;
    source.receive_offset(0).await;
    finish(&source, 1).await;

    let proxy = intercept(source.address(), HideQueue("/progress "));
    for command in ["mirror --once", "mirror promote"] {
        let output = target.run(&format!("{command} --from {}", proxy.address)).await;
        assert!(output.code != 0 && output.stderr.contains("is not copied"), "{output:?}");
    }
    target.run_ok(&format!("mirror promote --from {}", source.address())).await;
    target.receive_offset(0).await;
    target.receive_offset(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_neither_undoes_work_in_the_target_nor_changes_a_queue_needlessly() {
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
    assert!(target.run_ok(&once).await.plan_contains("~ queue q: the progress in 1 partition"));

    finish(&target, 2).await;
    source.run_ok("queue reset q --to earliest --execute").await;
    assert!(target.run_ok(&once).await.plan_contains("ahead of the source"));
    target.receive_offset(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_promotion_waits_for_the_start_offsets_of_queues() {
    let (source, target) = Site::pair().await;
    source.create_work_queue().await;
    let mut mirror = target.spawn(&source.mirror_command(""));
    for offset in 0..2 {
        eventually("the queue is copied", async || {
            start_offset(&target).await.filter(|start| *start == offset)
        })
        .await;
        finish(&source, offset).await;
    }
    target.run_ok("mirror promote --timeout 5m").await;
    assert_eq!(mirror.wait_for_exit().await, Some(0));
    target.receive_offset(2).await;
}

/// Returns the counts of the queue `q`, and the reasons of its dead records.
async fn progress(site: &Site) -> (Value, Vec<Value>) {
    let dead = site.get("/v1/queues/q/dead").await["records"].take();
    (site.get("/v1/queues/q").await["counts"].take(), serde_json::from_value(dead).unwrap())
}

async fn settle(site: &Site, decision: &str, jobs: &[Value], mut body: Value) {
    body["receipts"] = jobs.iter().map(|job| job["receipt"].clone()).collect();
    site.call(&format!("POST /v1/queues/q/{decision}"), body).await;
}

async fn receive_all(site: &Site) -> Vec<Value> {
    let mut response =
        site.call("POST /v1/queues/q/receive", json!({ "max": 1000, "lock_ms": 3_600_000 })).await;
    serde_json::from_value(response["records"].take()).unwrap()
}

/// Creates a queue with one dead, one delayed, 98 acknowledged and one scheduled job.
async fn work(site: &Site) {
    site.run_ok("topic create t -p 1").await;
    site.call("PUT /v1/queues/q", json!({ "topics": ["t"] })).await;
    let mut records = vec![json!({ "value": "job" }); 101];
    records[100]["deliver_at"] = (jiff::Timestamp::now().as_millisecond() + 86_400_000).into();
    site.call("POST /v1/topics/t/records", json!({ "records": records })).await;
    let jobs = receive_all(site).await;
    settle(site, "reject", &jobs[..1], json!({ "reason": "bad" })).await;
    settle(site, "release", &jobs[1..2], json!({ "delay_ms": 86_400_000 })).await;
    settle(site, "ack", &jobs[2..], json!({})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_has_the_whole_progress_of_a_queue() {
    let (source, target) = Site::pair().await;
    let (_dir, path) = backup_dir();
    work(&source).await;
    source.run_ok(&format!("backup create {path}")).await;
    target.run_ok(&format!("backup restore {path}")).await;
    assert_eq!(progress(&target).await, progress(&source).await);
    assert_eq!(receive_all(&target).await, [] as [Value; 0]);
    target.run_ok("queue redrive q").await;
    assert_eq!(receive_all(&target).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_is_cancelled_in_the_source_of_a_mirror_and_not_in_its_copy() {
    let (source, target) = Site::pair().await;
    work(&source).await;
    target.run_ok(&source.mirror_command("--once")).await;
    target.run_failing("queue cancel q -t t -p 0 -o 100", 5, "is a copy").await;
    source.run_ok("queue cancel q -t t -p 0 -o 100").await;
    target.run_ok(&format!("mirror promote --from {}", source.address())).await;
    assert_eq!(target.get("/v1/queues/q/scheduled").await["jobs"], json!([]));
    target.run_failing("queue run q -t t -p 0 -o 100", 5, "could not be changed").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_finished_job_runs_again_after_a_failover_or_a_failback() {
    let (source, target) = Site::pair().await;
    work(&source).await;
    let once = source.mirror_command("--once");
    for change in ["queue describe q", "queue redrive q", "queue reset q --to earliest --execute"] {
        source.run_ok(change).await;
        target.run_ok(&once).await;
        assert_eq!(progress(&target).await, progress(&source).await, "{change}");
    }
    let forced = target.run_ok("mirror promote --force --dry-run").await;
    assert!(forced.stderr.contains("queue q: up to 101 jobs may run again"), "{forced:?}");

    target.call("PUT /v1/queues/own", json!({ "topics": ["t"] })).await;
    source.run_ok("queue delete q --yes").await;
    assert!(target.run_ok(&once).await.plan_contains("- queue q"));
    assert_eq!(target.get("/v1/queues").await["queues"].as_array().unwrap().len(), 1);
    target.call("DELETE /v1/queues/own?accept_loss=true", Value::Null).await;

    source.call("PUT /v1/queues/q", json!({ "topics": ["t"] })).await;
    settle(&source, "ack", &receive_all(&source).await[2..], json!({})).await;
    let promoted = target.run_ok(&format!("mirror promote --from {}", source.address())).await;
    assert!(
        promoted.stderr.contains("2 jobs that workers of the source had not finished"),
        "{promoted:?}"
    );
    let jobs = receive_all(&target).await;
    assert_eq!(
        jobs.iter().map(|job| job["delivery_count"].clone()).collect::<Value>(),
        json!([2, 2])
    );
    settle(&target, "ack", &jobs[1..], json!({})).await;
    settle(&target, "reject", &jobs[..1], json!({})).await;

    // The locks that the source's workers left behind must end before its queue can follow.
    source.run_ok("queue reset q --to earliest --execute").await;
    settle(&source, "ack", &receive_all(&source).await, json!({})).await;
    source.run_ok(&target.mirror_command("--once")).await;
    assert_eq!(progress(&source).await, progress(&target).await);
}
