//! A disk that is low but not full: it starts retention, and rejects only the topic that fills it.

use super::disk_full::{SmallDisk, VALUE_BYTES, start_on_disk, try_produce, wait_for_writes};
use crate::copies::site::Site;
use crate::harness::{Cluster, Options, eventually};
use crate::queues::worker::{HOUR_MS, Worker};
use serde_json::json;

/// Starts three nodes. The disk of the last one counts as low.
pub async fn start_with_one_low_disk(options: Options) -> Site {
    let mut cluster = Cluster::prepare(options);
    cluster.start_node(0);
    cluster.start_node(1);
    let mut command = cluster.command(2);
    command.arg(format!("--disk-low-bytes={}", 1_u64 << 60));
    cluster.start_node_with(2, command);
    cluster.wait_until_healthy().await;
    Site { cluster }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_runaway_topic_is_rejected_alone_until_space_is_freed() {
    let Some(disk) = SmallDisk::mount() else {
        eprintln!("skipped: a small file system cannot be mounted here (needs root)");
        return;
    };
    std::fs::write(disk.path().join("ballast"), vec![0_u8; 20 << 20]).unwrap();
    let site = Site { cluster: start_on_disk(&disk, 20 << 20).await };
    let cluster = &site.cluster;
    let worker = Worker(cluster.http(0));
    worker.create(json!({"dead_letter_topic": "dead"})).await;

    // Fill the dead-letter topic until producers are rejected, to show that dead letters are
    // exempt.
    let value = "z".repeat(VALUE_BYTES);
    let mut count = 0;
    let error = loop {
        match try_produce(cluster, "dead", &value).await {
            (200, _) => count += 1,
            (_, error) => break error,
        }
    };
    assert_eq!((&error["error_code"], &error["outcome"]), (&json!(50701), &json!("not_appended")));
    for text in ["broker 1 is low on space", "this topic grows fastest", "add a broker"] {
        assert!(error["message"].as_str().unwrap().contains(text), "{error}");
    }
    for text in ["largest: dead (", "fastest growing: dead (+", "rejected first: dead"] {
        site.wait_for_health("warnings", text).await;
    }
    worker.wait_for_metrics(&["ottla_storage_runaway_topics 1"]).await;

    worker.enqueue(&["done", "failed"]).await;
    worker.settle("ack", &worker.receive(1).await).await;
    worker.settle("reject", &worker.receive(1).await).await;
    site.wait_for_end_offset("dead", 0, count + 1).await;
    site.commit("g", "dead", 0, 1).await;
    site.call("POST /v1/transactions", json!({"records": [{"topic": "t", "partition": 0}]})).await;
    assert_eq!(try_produce(cluster, "dead", "small").await.0, 507);

    site.run_ok("topic alter dead -c retention.bytes=1000000 --yes").await;
    wait_for_writes(cluster, "dead").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_followers_low_disk_starts_retention_within_the_active_segment() {
    const RETAINED_RECORDS: u64 = 5;
    let options = Options::three("segment").with_flag("--retention-check-ms", HOUR_MS);
    let site = start_with_one_low_disk(options.with_flag("--coordinators", 1)).await;
    let limit = RETAINED_RECORDS * VALUE_BYTES as u64;
    site.cluster.create_topic("t", 1, json!({"retention.bytes": limit.to_string()})).await;
    site.run_ok("partition move t-0 --to 1,2,3 --wait").await;

    // Wait for two trims, because the check at a node's startup could explain the first.
    let record = [json!({"value": "z".repeat(VALUE_BYTES)})];
    let mut start = 0;
    for _ in 0..2 {
        start = eventually("the log is trimmed", async || {
            let view = site.cluster.describe("t").await?["partitions"][0].take();
            let (first, end) =
                (view["log_start_offset"].as_u64()?, view["high_watermark"].as_u64()?);
            assert!(first == 0 || end - first >= RETAINED_RECORDS, "{view}");
            site.cluster.produce_until_accepted(0, "t", &record).await;
            (first > start).then_some(first)
        })
        .await;
    }
    site.wait_for_health("warnings", "topics fill the disk of broker 3; largest: t (").await;
}
