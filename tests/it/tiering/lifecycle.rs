//! Enabling and disabling tiering, retention, and the removal of objects.

use super::{EVICTING, Tiered, objects_in, start_at};
use crate::copies::site::{Site, backup_dir};
use crate::harness::{Cluster, Options, eventually};
use serde_json::Value;
use std::fs;

#[tokio::test(flavor = "multi_thread")]
async fn retention_covers_both_tiers_and_disabling_keeps_the_local_records() {
    let tiered = Tiered::start(1, "segment").await;
    let site = &tiered.site;
    let limits = "-c retention.bytes=400000 -c local.retention.bytes=100000";
    site.run_ok(&format!("topic create t -p 1 -c remote.storage.enable=true {limits}")).await;
    site.fill_segments(10).await;
    tiered.wait_for_eviction(8).await;
    eventually("the expired objects are removed", async || {
        tiered.objects()[0].to_str()?.contains("/00000000000000000004.").then_some(())
    })
    .await;
    assert!(site.offsets_of_t().await.into_iter().eq(4..10));

    for (change, cause) in [
        ("remote.storage.enable=false", "remote.log.delete.on.disable=true"),
        ("cleanup.policy=compact", "cannot be combined"),
        ("local.retention.bytes=-1", "must not exceed retention.bytes"),
        ("remote.log.copy.disable=true", "local.retention.bytes must be -2"),
    ] {
        site.run_failing(&format!("topic alter t -c {change}"), 1, cause).await;
    }
    site.run_ok(
        "topic alter t -c remote.storage.enable=false -c remote.log.delete.on.disable=true --yes",
    )
    .await;
    eventually("all objects are removed", async || tiered.objects().is_empty().then_some(())).await;
    assert_eq!(site.offsets_of_t().await, [8, 9]);

    site.run_ok(&format!("topic alter t {EVICTING}")).await;
    tiered.wait_for_eviction(9).await;
    assert_eq!(site.offsets_of_t().await, [8, 9]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sweep_removes_only_the_garbage_of_its_own_cluster() {
    let tiered = Tiered::start(1, "segment").await;
    tiered.site.run_ok(&format!("topic create t -p 1 {EVICTING}")).await;
    tiered.site.fill_segments(3).await;
    tiered.wait_for_eviction(2).await;
    let first = tiered.objects().remove(0);
    let failed_upload =
        first.with_file_name("00000000000000000000.00000000000000000001.1.1.00000000.log");
    let foreign = first.with_file_name("notes.txt");
    for path in [&failed_upload, &foreign] {
        fs::write(path, "x").unwrap();
    }

    let second = start_at(&tiered.location, 1, "segment").await;
    second.run_ok(&format!("topic create t -p 1 {EVICTING}")).await;
    second.fill_segments(2).await;
    let own = tiered.location.join(second.get("/v1/cluster").await["cluster_id"].as_str().unwrap());
    eventually("the second cluster has an object", async || objects_in(&own).pop()).await;
    second.call("DELETE /v1/topics/t", Value::Null).await;
    eventually("the garbage is removed", async || {
        (objects_in(&own).is_empty() && !failed_upload.exists()).then_some(())
    })
    .await;
    assert!(foreign.exists());
    assert_eq!(tiered.site.offsets_of_t().await, [0, 1, 2]);
    // A sweep also looks for objects that are usually absent, which must not count as failed
    // requests.
    assert_eq!(tiered.site.get("/v1/tiering").await["nodes"][0]["failed_requests"], 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn tiering_needs_one_location_for_all_brokers() {
    let create = format!("topic create t {EVICTING}");
    let without = Site::start(1, &[]).await;
    without.run_failing(&create, 1, "broker 1 has no --tier-location").await;
    without.run_ok("topic create t -c remote.storage.enable=false -c local.retention.ms=1").await;

    let (_parent, path) = backup_dir();
    let mut cluster = Cluster::prepare(Options::with_nodes(2));
    for node in 0..2 {
        let mut command = cluster.command(node);
        command.arg(format!("--tier-location={path}/{node}"));
        cluster.start_node_with(node, command);
    }
    cluster.wait_until_healthy().await;
    Site { cluster }.run_failing(&create, 1, "all brokers need the same --tier-location").await;
}
