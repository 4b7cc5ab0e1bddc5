//! Jobs that wait long are parked, so that they outlast the removal of their records. Compaction
//! removes the records here, because retention would take days: `tests/clients/weeks.py` covers it.

use super::worker::{HOUR_MS, Worker, each};
use crate::copies::site::{Site, backup_dir};
use crate::harness::eventually;
use crate::harness::records::now_ms;
use serde_json::{Value, json};

/// The jobs at the offsets 0 to 4. All have one key, so each replaces the one before.
const JOBS: [&str; 5] = ["dead", "distant", "delayed", "cancelled", "discarded"];

fn worker(site: &Site, node: usize) -> Worker {
    Worker(site.cluster.http(node))
}

/// Starts a cluster whose queue has parked all [`JOBS`], and whose log has lost them.
async fn start_with_parked_jobs(nodes: usize) -> Site {
    let site = Site::start(nodes, &["--segment-bytes=65536"]).await;
    let worker = worker(&site, 0);
    worker.create(json!({})).await;
    let compacted = json!({"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0"});
    site.call("PATCH /v1/topics/t/config", compacted).await;
    let job = |value| match value {
        "distant" | "cancelled" => {
            json!({"key": "k", "value": value, "deliver_at": now_ms() + HOUR_MS.cast_signed()})
        }
        _ => json!({"key": "k", "value": value}),
    };
    worker.call("POST topics/t/records?compression=zstd", json!({"records": JOBS.map(job)})).await;
    for job in worker.receive(3).await {
        match job["value"].as_str().unwrap() {
            "delayed" => worker.settle_with("release", &[job], json!({"delay_ms": HOUR_MS})).await,
            _ => worker.settle("reject", &[job]).await,
        }
    }
    fill_segments(&worker, 3).await;
    eventually("compaction removes the jobs", async || {
        (site.partition("t", 0).await.records[0]["offset"].as_u64() >= Some(5)).then_some(())
    })
    .await;
    site
}

/// Writes and finishes jobs that have the same key, and a segment each.
async fn fill_segments(worker: &Worker, count: usize) {
    for _ in 0..count {
        let records = json!([{"key": "k", "value": "x".repeat(70_000)}]);
        worker.call("POST topics/t/records", json!({"records": records})).await;
        worker.settle("ack", &worker.receive(1).await).await;
    }
}

fn selection(offset: u64) -> Value {
    json!({"topic": "t", "partition": 0, "offset": offset})
}

/// Checks that the queue has all [`JOBS`], and finishes all but the delayed one.
async fn finish_parked_jobs(site: &Site, node: usize) {
    let worker = worker(site, node);
    worker.wait_for_counts(json!({"dead": 2, "delayed": 3, "ready": 0, "expired_total": 0})).await;
    let scheduled = site.get("/v1/queues/q/scheduled").await;
    assert_eq!(each(scheduled["jobs"].as_array().unwrap(), "offset"), json!([1, 3]));
    for (action, offset, status) in [("cancel", 3, "cancelled"), ("run", 1, "ready")] {
        let line = format!("POST /v1/queues/q/scheduled/{action}");
        let response = site.call(&line, json!({"jobs": [selection(offset)]})).await;
        assert_eq!(response["results"][0]["status"], status);
    }
    site.run_ok("queue discard q -t t -p 0 -o 4 --yes").await;
    site.run_ok("queue redrive q").await;
    let mut jobs = worker.receive(2).await;
    jobs.sort_by_key(|job| job["offset"].as_u64());
    assert_eq!(each(&jobs, "value"), json!(["dead", "distant"]));
    assert_eq!(each(&jobs, "key"), json!(["k", "k"]));
    worker.settle("ack", &jobs).await;
    worker.wait_for_counts(json!({"dead": 0, "delayed": 1, "ready": 0, "expired_total": 0})).await;
}

/// Returns the kind and the count of each loss of a queue that a dry run shows.
async fn previewed(site: &Site, line: &str, body: Value) -> Value {
    let mut impact = site.call(&format!("{line}?dry_run=true"), body).await["impact"].take();
    let losses = impact["losses"].as_array_mut().unwrap().iter().filter(|it| it["reader"] == "q");
    losses.map(|loss| json!([loss["kind"], loss["count"]])).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn parked_jobs_outlast_a_trim_and_the_loss_of_all_processes() {
    let mut site = start_with_parked_jobs(3).await;
    // The trim purges the entries that have parked the jobs, so only a checkpoint has them.
    site.call("PATCH /v1/topics/t/config", json!({"cleanup.policy": "compact,delete"})).await;
    fill_segments(&worker(&site, 0), 3).await;
    let end = site.partition("t", 0).await.end;
    let trim = "POST /v1/topics/t/partitions/0/trim";
    assert_eq!(previewed(&site, trim, json!({"offset": end})).await, json!([]));
    site.call(trim, json!({"offset": end})).await;
    for node in 0..3 {
        site.cluster.terminate(node).await;
    }
    (1..3).for_each(|node| site.cluster.start_node(node));
    let counts = eventually("the queue has a leader", async || {
        let view = site.cluster.get(1, "/v1/queues/q").await?;
        (view["unavailable_partitions"] == 0).then(|| view["counts"].clone())
    });
    assert_eq!(counts.await["dead"], 2, "a parked job is lost");
    finish_parked_jobs(&site, 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_and_mirrors_carry_parked_jobs() {
    let source = start_with_parked_jobs(1).await;
    let (restored, mirrored) = Site::pair().await;
    let (_dir, path) = backup_dir();
    source.run_ok(&format!("backup create {path}")).await;
    restored.run_ok(&format!("backup restore {path}")).await;
    mirrored.run_ok(&source.mirror_command("--once")).await;
    mirrored.run_ok(&format!("mirror promote --from {}", source.address())).await;
    // A write opens the restored topic, as it would after a real loss.
    fill_segments(&worker(&restored, 0), 1).await;
    for copy in [&restored, &mirrored] {
        finish_parked_jobs(copy, 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn previews_count_parked_jobs_and_an_explicit_limit_removes_them() {
    let site = start_with_parked_jobs(1).await;
    let lag = json!({"max.compaction.lag.ms": "1000"});
    let (lost, skipped) = (json!(["jobs", 3]), json!(["skipped_jobs", 3]));
    let scheduled = json!(["scheduled_jobs", 2]);
    for (line, body, expected) in [
        ("DELETE /v1/topics/t", Value::Null, vec![&lost, &scheduled]),
        ("PATCH /v1/topics/t/config", lag.clone(), vec![&lost, &scheduled]),
        ("DELETE /v1/queues/q", Value::Null, vec![&skipped, &scheduled]),
        ("POST /v1/queues/q/reset", json!({"to": "latest"}), vec![&skipped, &scheduled]),
        ("POST /v1/queues/q/discard", json!({}), vec![&json!(["jobs", 2])]),
        ("POST /v1/queues/q/discard", selection(0), vec![&json!(["jobs", 1])]),
    ] {
        let losses = previewed(&site, line, body.clone()).await;
        let losses = losses.as_array().unwrap();
        let is_shown = expected.iter().all(|loss| losses.contains(loss));
        assert!(is_shown && losses.len() == expected.len(), "{line}: {losses:?}");
        assert_eq!(site.send(line, body).await.0, 409, "{line}");
    }
    let warnings = site.get("/v1/cluster/health").await["warnings"].to_string();
    assert!(warnings.contains("queue q has 2 dead jobs"), "{warnings}");

    site.call("PATCH /v1/topics/t/config?accept_loss=true", lag).await;
    eventually("the scheduled jobs are gone", async || {
        (site.get("/v1/queues/q/scheduled").await["jobs"] == json!([])).then_some(())
    })
    .await;
}
