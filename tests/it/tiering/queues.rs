//! Jobs that expire after their eviction.

use super::{EVICTING, Tiered};
use crate::harness::eventually;
use serde_json::{Value, json};
use std::fs;

impl Tiered {
    /// Evicts a locked job, two aborted records with their marker, and three unread jobs. Returns
    /// the receipt of the lock.
    async fn with_evicted_jobs() -> (Self, Value) {
        let tiered = Self::start(1, "segment").await;
        let site = &tiered.site;
        site.run_ok("topic create t -p 1").await;
        site.call("PUT /v1/queues/q", json!({"topics": ["t"], "lock_ms": 3_600_000})).await;
        site.produce("t", 0, "k=locked").await;
        let receipt = tiered.next_job().await["receipt"].take();
        let mut producer = site.transactional_producer("app").await;
        producer.produce("t", 0, &["aborted", "aborted"]).await;
        producer.abort().await;
        site.wait_for_stable_offset(4).await;
        site.fill_segments(3).await;
        site.run_ok(&format!("topic alter t {EVICTING}")).await;
        tiered.wait_for_eviction(7).await;
        // Written last, so that it cannot share an object with the evicted jobs.
        site.produce("t", 0, "k=local").await;
        (tiered, receipt)
    }

    async fn try_receive(&self) -> Value {
        let cluster = &self.site.cluster;
        let request = cluster.client.post(cluster.url(0, "/v1/queues/q/receive"));
        request.json(&json!({"max": 1})).send().await.unwrap().json().await.unwrap()
    }

    async fn next_job(&self) -> Value {
        eventually("a job is delivered", async || {
            self.try_receive().await["records"].get(0).cloned()
        })
        .await
    }

    async fn expired_total(&self) -> Value {
        self.site.get("/v1/queues/q").await["counts"]["expired_total"].take()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_that_expire_while_the_location_is_down_are_counted_exactly() {
    let (mut tiered, receipt) = Tiered::with_evicted_jobs().await;
    let away = tiered.location.with_extension("away");
    fs::rename(&tiered.location, &away).unwrap();
    tiered.restart().await;
    tiered.site.call("POST /v1/topics/t/partitions/0/trim", json!({"offset": 7})).await;

    let refusal = tiered.try_receive().await;
    assert_eq!(refusal["retriable"], true, "{refusal}");
    assert!(refusal["message"].as_str().unwrap().contains("tiered storage"), "{refusal}");
    let acknowledged =
        tiered.site.call("POST /v1/queues/q/ack", json!({"receipts": [receipt]})).await;
    assert_eq!(acknowledged["results"], json!(["ok"]));

    tiered.restart().await;
    fs::rename(&away, &tiered.location).unwrap();
    assert_eq!(tiered.next_job().await["offset"], 7);
    assert_eq!(tiered.expired_total().await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_that_the_end_of_tiering_deletes_are_counted_exactly() {
    let (tiered, _) = Tiered::with_evicted_jobs().await;
    let disabling = "-c remote.storage.enable=false -c remote.log.delete.on.disable=true";
    tiered.site.run_ok(&format!("topic alter t {disabling}")).await;
    eventually("the objects are deleted", async || tiered.objects().is_empty().then_some(())).await;
    assert_eq!(tiered.next_job().await["offset"], 7);
    assert_eq!(tiered.expired_total().await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_continues_after_a_trim_of_lost_objects() {
    let (mut tiered, _) = Tiered::with_evicted_jobs().await;
    for object in tiered.objects() {
        fs::remove_file(object).unwrap();
    }
    tiered.restart().await;
    tiered.site.call("POST /v1/topics/t/partitions/0/trim", json!({"offset": 7})).await;
    assert_eq!(tiered.next_job().await["offset"], 7);
}
