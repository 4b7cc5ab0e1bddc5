//! A location that is down, and objects that are missing or damaged.

use super::{EVICTING, ONE_OBJECT_EACH, Tiered};
use crate::harness::eventually;
use serde_json::{Value, json};
use std::fs;

/// With this limit, each segment becomes an object of its own.
const SMALL_OBJECTS: &str = "-c retention.bytes=1000000";

impl Tiered {
    /// Returns the message of a read that must fail with an error that clients retry.
    async fn failed_read(&self, offset: u64) -> String {
        let cluster = &self.site.cluster;
        let url = cluster.url(0, &format!("/v1/topics/t/partitions/0/records?offset={offset}"));
        let error: Value = cluster.client.get(url).send().await.unwrap().json().await.unwrap();
        assert_eq!(error["retriable"], true, "{error}");
        error["message"].as_str().unwrap().to_owned()
    }

    async fn try_discard(&self, offset: u64) -> u16 {
        let cluster = &self.site.cluster;
        let request = cluster.client.post(cluster.url(0, "/v1/topics/t/partitions/0/discard"));
        request.json(&json!({"offset": offset})).send().await.unwrap().status().as_u16()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn while_the_location_is_down_writes_continue_and_nothing_is_evicted() {
    let tiered = Tiered::start(1, "segment").await;
    let site = &tiered.site;
    site.run_ok(&format!("topic create t -p 1 {EVICTING}")).await;
    site.fill_segments(2).await;
    tiered.wait_for_eviction(1).await;
    site.run_ok("topic alter t -c local.retention.ms=-2").await;
    site.fill_segments(3).await;
    let before = tiered.wait_for(|status| status["remote_end_offset"].as_u64() >= Some(4)).await;

    let away = tiered.location.with_extension("away");
    fs::rename(&tiered.location, &away).unwrap();
    site.run_ok("topic alter t -c local.retention.ms=1").await;
    site.fill_segments(2).await;
    assert!(tiered.failed_read(0).await.contains("tiered storage"));
    assert_eq!(tiered.try_discard(0).await, 503);
    let during = tiered.wait_for(|status| status["upload_lag_ms"].as_u64() > Some(500)).await;
    assert_eq!(during["local_start_offset"], before["local_start_offset"]);

    fs::rename(&away, &tiered.location).unwrap();
    tiered.wait_for_eviction(6).await;
    assert!(site.offsets_of_t().await.into_iter().eq(0..7));
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_records_are_reported_until_they_are_put_back_or_discarded() {
    let mut tiered = Tiered::start(1, "segment").await;
    tiered.site.run_ok(&format!("topic create t -p 1 {EVICTING} {SMALL_OBJECTS}")).await;
    tiered.site.fill_segments(6).await;
    tiered.wait_for_eviction(5).await;
    let objects = tiered.objects();
    let saved = fs::read(&objects[1]).unwrap();
    fs::remove_file(&objects[1]).unwrap();
    // No checksum of a batch covers its base offset.
    let mut damaged = fs::read(&objects[3]).unwrap();
    damaged[7] ^= 1;
    fs::write(&objects[3], damaged).unwrap();

    // The sweep finds the missing object without any reader.
    tiered.wait_for(|status| status["unreadable"][0]["first_offset"] == 1).await;
    assert!(tiered.failed_read(1).await.contains("offsets 1 to 1: the object is missing"));
    assert!(tiered.failed_read(3).await.contains("offsets 3 to 3: the object is damaged"));
    fs::write(&objects[1], saved).unwrap();
    assert_eq!([tiered.try_discard(1).await, tiered.try_discard(5).await], [409, 409]);
    assert_eq!([tiered.try_discard(3).await, tiered.try_discard(3).await], [200, 200]);
    tiered.wait_for(|status| status["unreadable"] == json!([])).await;
    tiered.restart().await;
    assert_eq!(tiered.site.offsets_of_t().await, [0, 1, 2, 4, 5]);
    assert_eq!(tiered.site.get("/v1/topics/t/counts").await["partitions"][0]["records"], 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_is_lost_before_its_eviction_is_uploaded_again() {
    let tiered = Tiered::start(1, "segment").await;
    let site = &tiered.site;
    site.run_ok(&format!("topic create t -p 1 -c remote.storage.enable=true {SMALL_OBJECTS}"))
        .await;
    site.fill_segments(4).await;
    tiered.wait_for(|status| status["remote_end_offset"].as_u64() >= Some(3)).await;
    fs::remove_file(&tiered.objects()[1]).unwrap();
    site.run_ok("topic alter t -c local.retention.ms=1").await;
    tiered.wait_for_eviction(3).await;
    assert_eq!(site.offsets_of_t().await, [0, 1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_is_damaged_before_its_index_is_uploaded_again() {
    let tiered = Tiered::start(1, "segment").await;
    let site = &tiered.site;
    site.run_ok(&format!("topic create t -p 1 -c remote.storage.enable=true {SMALL_OBJECTS}"))
        .await;
    site.fill_segments(3).await;
    tiered.wait_for(|status| status["remote_end_offset"].as_u64() >= Some(2)).await;
    let object = &tiered.objects()[1];
    let mut damaged = fs::read(object).unwrap();
    damaged[4096..8192].fill(0);
    fs::write(object, &damaged).unwrap();
    site.run_ok("topic alter t -c local.retention.ms=1").await;
    tiered.wait_for_eviction(3).await;
    let mut copies = tiered.objects().into_iter().filter(|it| super::offsets_of(it).contains(&1));
    assert!(copies.any(|it| it != *object), "the only intact copy was evicted");
    assert_eq!(site.offsets_of_t().await, [0, 1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_object_that_can_be_neither_read_nor_deleted_is_reported() {
    let tiered = Tiered::start(1, "segment").await;
    let site = &tiered.site;
    site.run_ok(&format!("topic create t -p 1 {ONE_OBJECT_EACH} {SMALL_OBJECTS}")).await;
    site.fill_segments(3).await;
    tiered.wait_for_eviction(3).await;
    // Like an archived object, a directory fails without showing that the records are lost.
    let object = tiered.objects().remove(1);
    let blocker = object.with_extension("blocker");
    fs::create_dir_all(blocker.join("child")).unwrap();
    fs::remove_file(&object).unwrap();
    fs::rename(blocker, &object).unwrap();
    let name = object.file_name().unwrap().to_str().unwrap();
    eventually("a read names the object", async || {
        let message = tiered.failed_read(1).await;
        (message.contains(name) && !message.contains("is missing")).then_some(())
    })
    .await;
    site.wait_for_health("reasons", name).await;
    let discard = "topic discard t -p 0 --offset 1 --yes";
    site.run_failing(discard, 5, "may still exist").await;
    site.run_ok(&format!("{discard} --force")).await;
    assert_eq!(site.offsets_of_t().await, [0, 2]);

    site.wait_for_health("reasons", "cannot delete unused objects").await;
    assert!(site.metric(0, "ottla_tier_undeleted_bytes").await > 0);
    fs::remove_dir_all(&object).unwrap();
    site.cluster.wait_until_healthy().await;
    eventually("the node collects the event of the discard", async || {
        site.get("/v1/events").await.to_string().contains("were discarded").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_keeps_the_objects_that_its_survivor_does_not_know() {
    let mut tiered = Tiered::start(3, "segment").await;
    tiered.site.run_ok(&format!("topic create t -p 1 {EVICTING} {SMALL_OBJECTS}")).await;
    tiered.site.fill_segments(3).await;
    tiered.wait_for_eviction(2).await;
    tiered.site.cluster.wait_until_in_sync("t").await;
    tiered.site.cluster.kill(0);
    tiered.site.fill_segments(3).await;
    tiered.wait_for_eviction(5).await;
    let first = tiered.objects().remove(0);
    let only_copy = tiered
        .objects()
        .into_iter()
        .find(|it| it.to_str().unwrap().contains("/00000000000000000004."))
        .unwrap();
    tiered.wait_until_restorable(6).await;
    let id = tiered.site.cluster_id().await;
    tiered.site.recover_metadata().await;
    let site = &tiered.site;
    let apply = format!("recover apply --cluster {id}");
    let plan = eventually("there is a plan", async || {
        Some(site.run("recover plan").await).filter(|outcome| outcome.code == 0)
    })
    .await;
    let stored = &plan.result["stored"][0];
    assert_eq!(
        (&stored["survivor_end_offset"], &stored["stored_end_offset"]),
        (&json!(3), &json!(6))
    );
    site.run_failing(&apply, 5, "new records would reuse those offsets").await;
    site.run_ok(&format!("{apply} --reuse-offsets")).await;
    site.run_ok(&format!("recover tier --cluster {id}")).await;
    site.cluster.wait_until_healthy().await;

    let location = tiered.location.display();
    tiered.wait_for(|status| status["abandoned_histories"] == 1).await;
    site.run_ok(&format!("backup restore {location} --snapshot {id}.1 --topic t --as lost")).await;
    assert_eq!(site.partition("lost", 0).await.records.len(), 6);
    site.run_ok("topic delete lost --yes").await;

    site.fill_segments(8).await;
    tiered.wait_for_eviction(8).await;
    site.call("POST /v1/topics/t/partitions/0/trim", json!({"offset": 7})).await;
    eventually("a sweep has removed the trimmed object", async || (!first.exists()).then_some(()))
        .await;
    assert!(only_copy.exists());
    assert!(site.offsets_of_t().await.into_iter().eq(7..11));
}
