//! What feature level 6 adds to a fixture: cancelled, hastened and ordered jobs, and a tier
//! location with generations, manifests, a list page and a deleted topic.

use super::contents::{append, create_retained_topic};
use super::deployment::{Deployment, TIER_DIR};
use super::level_five::YEAR_MS;
use super::unfinished::{receive, seal_segments, settle_until_known};
use crate::copies::site::Site;
use crate::harness::eventually;
use crate::harness::records::now_ms;
use crate::tiering::{files_in, objects_in};
use reqwest::Method;
use serde_json::{Value, json};

/// Enough objects for a list page. Each has one record.
const ARCHIVED_RECORDS: u64 = 66;

/// Leaves an ordered queue with two overdue jobs of one key, and with a cancelled and a hastened
/// job on each side of its last checkpoint.
pub async fn control_jobs(deployment: &Deployment) {
    create_retained_topic(deployment, "visits", json!({ "segment.bytes": "65536" })).await;
    let queue = json!({ "topics": ["visits"], "order_by_key": true, "lock_ms": 3_600_000 });
    deployment.call(Method::PUT, "/v1/queues/planner", &queue).await;
    let future = ["cancelled-0", "hastened-1", "cancelled-2", "hastened-3"]
        .map(|key| json!({ "key": key, "value": key, "deliver_at": now_ms() + YEAR_MS }));
    append(deployment, "visits/records", future.into()).await;
    let past = now_ms() - 60_000;
    let overdue = [("third", 3), ("first", 1), ("second", 2)].map(|(value, delay)| {
        json!({ "key": "ordered", "value": value, "timestamp": past, "deliver_at": past + delay })
    });
    append(deployment, "visits/records", overdue.into()).await;
    assert_eq!(finish_job(deployment).await["value"], "first");
    assert_eq!(change_job(deployment, "cancel", 0).await, "cancelled");
    assert_eq!(change_job(deployment, "run", 1).await, "ready");
    seal_segments(deployment, "visits").await;
    assert_eq!(change_job(deployment, "cancel", 2).await, "cancelled");
    assert_eq!(change_job(deployment, "run", 3).await, "ready");
}

/// Checks that cancelled jobs stay cancelled, and that the others are delivered in their order.
pub async fn check_jobs(deployment: &Deployment) {
    for offset in [0, 2] {
        assert_eq!(change_job(deployment, "run", offset).await, "cancelled");
    }
    // The four records that seal the segments are jobs too.
    let mut jobs = Vec::new();
    for _ in 0..8 {
        jobs.push(finish_job(deployment).await);
    }
    let values = |prefix: &str| -> Vec<&str> {
        let jobs = jobs.iter().filter(|job| job["key"].as_str().unwrap().starts_with(prefix));
        jobs.map(|job| job["value"].as_str().unwrap()).collect()
    };
    assert_eq!(values("ordered"), ["second", "third"]);
    assert_eq!(values("hastened").len(), 2);
    assert_eq!(values("large").len(), 4);
    assert_eq!(deployment.get("/v1/queues/planner/scheduled").await["jobs"], json!([]));
}

/// Cancels or runs a scheduled job, and returns its status.
async fn change_job(deployment: &Deployment, action: &str, offset: u64) -> Value {
    let path = format!("/v1/queues/planner/scheduled/{action}");
    let jobs = json!({ "jobs": [{ "topic": "visits", "partition": 0, "offset": offset }] });
    eventually("the status of the job is known", async || {
        let mut response = deployment.call(Method::POST, &path, &jobs).await;
        Some(response["results"][0]["status"].take()).filter(|status| status != "unknown")
    })
    .await
}

async fn finish_job(deployment: &Deployment) -> Value {
    let job = receive(deployment, "planner").await;
    settle_until_known(deployment, "planner/ack", json!({ "receipts": [job["receipt"]] })).await;
    job
}

/// Uploads the topic `archive`, with a list page, and the topic `dropped`.
pub async fn fill_tier(deployment: &Deployment) {
    let config =
        json!({ "remote.storage.enable": "true", "local.retention.ms": "1", "segment.ms": "1" });
    for (topic, count) in [("dropped", 1), ("archive", ARCHIVED_RECORDS)] {
        create_retained_topic(deployment, topic, config.clone()).await;
        for offset in 0..count {
            upload(deployment, topic, offset).await;
        }
    }
    eventually("a list page is written", async || {
        let files = files_in(&deployment.data().join(TIER_DIR));
        files.iter().any(|file| file.extension().is_some_and(|it| it == "list")).then_some(())
    })
    .await;
}

/// Appends a record whose value is its offset, and waits until a manifest lists it.
async fn upload(deployment: &Deployment, topic: &str, offset: u64) {
    append(deployment, &format!("{topic}/records"), json!([{ "value": offset.to_string() }])).await;
    eventually("a manifest lists the record", async || {
        let status = deployment.get(&format!("/v1/tiering?topic={topic}")).await;
        let is_listed = |node: &Value| node["partitions"][0]["restorable_end_offset"] == offset + 1;
        status["nodes"].as_array()?.iter().any(is_listed).then_some(())
    })
    .await;
}

/// Deletes a tiered topic, and returns its id. A capture does this last, so that the removal of the
/// objects is left to the next version.
pub async fn delete_tiered_topic(deployment: &Deployment) -> Value {
    let id = deployment.get("/v1/topics/dropped").await["id"].take();
    deployment.send(deployment.request(Method::DELETE, "/v1/topics/dropped")).await;
    id
}

/// Checks that the location alone restores a topic. The deployment must not have started, because
/// it may replace the release's manifests.
pub async fn check_manifests(deployment: &Deployment) {
    let location = deployment.data().join(TIER_DIR);
    let target = Site::start(1, &["--tier-location", &deployment.file("second-tier")]).await;
    target.run_ok(&format!("backup verify {}", location.display())).await;
    target.run_ok(&format!("backup restore {} --topic archive", location.display())).await;
    let expected: Vec<_> =
        (0..ARCHIVED_RECORDS).map(|offset| (offset, offset.to_string())).collect();
    assert_eq!(target.cluster.read_all(0, "archive", 0).await, expected);
}

/// Checks that the cluster still owns its location: it uploads, and removes the deleted topic.
pub async fn check_ownership(deployment: &Deployment, deleted_topic_id: &str) {
    upload(deployment, "archive", ARCHIVED_RECORDS).await;
    eventually("the objects of the deleted topic are removed", async || {
        let objects = objects_in(&deployment.data().join(TIER_DIR));
        objects.iter().all(|path| path.iter().all(|part| part != deleted_topic_id)).then_some(())
    })
    .await;
}
