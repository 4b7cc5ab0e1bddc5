//! Jobs that expire after their eviction.

use super::{EVICTING, Tiered};
use crate::harness::eventually;
use crate::harness::records::now_ms;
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
        site.run_ok("topic alter t -c local.retention.ms=-2").await;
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
    tiered
        .site
        .call("POST /v1/topics/t/partitions/0/trim?accept_loss=true", json!({"offset": 7}))
        .await;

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
    tiered.site.run_ok(&format!("topic alter t {disabling} --yes")).await;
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
    tiered
        .site
        .call("POST /v1/topics/t/partitions/0/trim?accept_loss=true", json!({"offset": 7}))
        .await;
    assert_eq!(tiered.next_job().await["offset"], 7);
}

#[tokio::test(flavor = "multi_thread")]
async fn evicted_jobs_that_cannot_be_read_hold_back_no_other() {
    let mut tiered = Tiered::start(1, "segment").await;
    let site = &tiered.site;
    site.run_ok(&format!("topic create t -p 1 {EVICTING}")).await;
    site.call("PUT /v1/queues/q", json!({"topics": ["t"], "lock_ms": 3_600_000})).await;
    site.produce("t", 0, "k=retried").await;
    let receipt = tiered.next_job().await["receipt"].take();
    let due = json!({"records": [{"value": "scheduled", "deliver_at": now_ms() + 1000}]});
    site.call("POST /v1/topics/t/records", due).await;
    tiered.wait_for_eviction(2).await;
    site.run_ok("topic alter t -c local.retention.ms=-2").await;
    eventually("the scheduled job is due", async || {
        (site.get("/v1/queues/q").await["counts"]["ready"] == 1).then_some(())
    })
    .await;
    site.call("POST /v1/queues/q/release", json!({"receipts": [receipt], "delay_ms": 0})).await;
    site.produce("t", 0, "k=local").await;

    let away = tiered.location.with_extension("away");
    fs::rename(&tiered.location, &away).unwrap();
    tiered.restart().await;
    assert_eq!(tiered.next_job().await["offset"], 2);
    fs::rename(&away, &tiered.location).unwrap();
    let mut later =
        [tiered.next_job().await, tiered.next_job().await].map(|job| job["offset"].as_u64());
    later.sort_unstable();
    assert_eq!(later, [Some(0), Some(1)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_continues_after_its_last_tiered_topic_abandons_the_location() {
    for keeps_flag in [true, false] {
        let (mut tiered, _) = Tiered::with_evicted_jobs().await;
        fs::rename(&tiered.location, tiered.location.with_extension("away")).unwrap();
        let disabling = "-c remote.storage.enable=false -c remote.log.delete.on.disable=true";
        if !keeps_flag {
            tiered.site.cluster.options.flags.remove(0);
        }
        tiered.restart().await;
        tiered.site.run_ok(&format!("topic alter t {disabling} --yes")).await;
        assert_eq!(tiered.next_job().await["offset"], 7);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn discarded_jobs_count_as_expired() {
    let tiered = Tiered::start(1, "segment").await;
    let site = &tiered.site;
    site.run_ok(&format!("topic create t -p 1 {EVICTING}")).await;
    site.produce("t", 0, "a=1 b=2 c=3").await;
    tiered.wait_for_eviction(3).await;
    site.produce("t", 0, "k=next").await;
    fs::remove_file(&tiered.objects()[0]).unwrap();
    site.run_ok("topic discard t -p 0 --offset 0 --yes").await;
    site.call("PUT /v1/queues/q", json!({"topics": ["t"]})).await;
    assert_eq!(tiered.next_job().await["offset"], 3);
    assert_eq!(tiered.expired_total().await, 3);
}
