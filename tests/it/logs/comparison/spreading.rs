//! No replica makes the others delete records. Background comparisons are off, so only the checks
//! before each deletion can stop it.

use super::tamper::{
    RECORDS, await_difference, create_filled, offsets_under_leader, options, remove_records, run,
};
use crate::harness::{Cluster, Options, eventually};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

async fn configure(cluster: &Cluster, topic: &str, config: Value) {
    cluster.http(0).call(&format!("PATCH /v1/topics/{topic}/config"), &config).await;
}

async fn enable_compaction(cluster: &Cluster, topic: &str) {
    configure(
        cluster,
        topic,
        json!({ "cleanup.policy": "compact", "max.compaction.lag.ms": "100" }),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_leader_neither_trims_nor_repacks() {
    let mut cluster = Cluster::start(options("segment", 0).with_stable_leaders()).await;
    let losses = [("trimmed", 0..30), ("repacked", 1..100)];
    for (topic, _) in &losses {
        create_filled(&cluster, topic).await;
    }
    cluster.terminate(2).await;
    for (topic, offsets) in &losses {
        remove_records(&cluster, 2, topic, offsets.clone()).await;
    }
    cluster.start_node(2);
    for (topic, lost) in losses {
        let kept = offsets_under_leader(&cluster, topic, true).await.len();
        assert_eq!(kept + lost.count(), RECORDS as usize);
        enable_compaction(&cluster, topic).await;
        await_difference(&cluster, topic).await;
        assert!(offsets_under_leader(&cluster, topic, false).await.into_iter().eq(0..RECORDS));
    }
}

#[cfg(feature = "sabotage")]
#[tokio::test(flavor = "multi_thread")]
async fn a_planted_loss_of_packs_does_not_spread() {
    let options = options("segment", 0).with_flag("--move-bytes-per-second", 2_000_000);
    let mut cluster = Cluster::prepare(options.with_stable_leaders());
    cluster.start_node(0);
    cluster.start_node(1);
    let mut command = cluster.command(2);
    command.env(storage::sabotage::VARIABLE, "packs-lost-unseen");
    cluster.start_node_with(2, command);
    cluster.wait_until_healthy().await;
    create_filled(&cluster, "t").await;
    run(&cluster, "partition move t-0 --to 1 --wait --yes").await;
    // The index of the packs must arrive several requests after the first pack.
    for key in 0..5 {
        let record = json!({ "key": format!("large-{key}"), "value": "v".repeat(400_000) });
        cluster.produce_until_accepted(0, "t", &[record]).await;
    }
    let overwrite = async |count| {
        for _ in 0..count {
            tokio::time::sleep(Duration::from_millis(2)).await;
            cluster.produce_until_accepted(0, "t", &[json!({ "key": "hot", "value": "v" })]).await;
        }
    };
    configure(&cluster, "t", json!({ "segment.ms": "1" })).await;
    overwrite(900).await;
    enable_compaction(&cluster, "t").await;
    eventually("the log is repacked", async || {
        let size = cluster.describe("t").await?["partitions"][0]["size_bytes"].as_u64()?;
        (size < 4_500_000).then_some(())
    })
    .await;
    run(&cluster, "partition move t-0 --to 3,1,2 --wait").await;
    eventually("the new leader finds its loss", async || {
        overwrite(1).await;
        cluster.log_text(2).contains("replicas differ: t-0: offsets 0 to").then_some(())
    })
    .await;
    let offsets = offsets_under_leader(&cluster, "t", false).await;
    assert!(offsets.into_iter().take(RECORDS as usize).eq(0..RECORDS));
}

/// A consumer or a new replica that has just read a value needs time to reach its tombstone.
#[tokio::test(flavor = "multi_thread")]
async fn a_tombstone_outlasts_the_value_on_the_slowest_replica() {
    const RETENTION: Duration = Duration::from_secs(3);
    /// The nodes use the median of each other's clocks, which lags by the time of a call.
    const CLOCK_LAG_MAX: Duration = Duration::from_secs(2);
    let mut cluster = Cluster::prepare(Options::three("segment").with_flag("--scrub-every-ms", 0));
    for (node, check_ms) in ["100", "100", "15000"].into_iter().enumerate() {
        let mut command = cluster.command(node);
        command.args(["--rack=here", "--retention-check-ms", check_ms]);
        cluster.start_node_with(node, command);
    }
    cluster.wait_until_healthy().await;
    let config = json!({ "delete.retention.ms": RETENTION.as_millis().to_string() });
    cluster.create_topic("t", 1, config).await;
    run(&cluster, "partition move t-0 --to 1,2,3").await;
    // The first record rules out a trim and a repack, which would hasten the slow replica's pass.
    let records = [
        json!({ "key": "kept", "value": "v".repeat(100_000) }),
        json!({ "key": "ada", "value": "old" }),
        json!({ "key": "ada", "value": null }),
    ];
    cluster.produce_until_accepted(0, "t", &records).await;
    let values_on = async |node| -> Option<Vec<Value>> {
        let page =
            cluster.get(node, "/v1/topics/t/partitions/0/records?offset=1&rack=here").await?;
        (page["next_offset"].as_u64()? >= 3).then_some(())?;
        let of_key = page["records"].as_array()?.iter().filter(|record| record["key"] == "ada");
        Some(of_key.map(|it| it["value"].clone()).collect())
    };
    let mut value_seen_at = Instant::now();
    enable_compaction(&cluster, "t").await;
    eventually("the tombstone expires", async || {
        let read_at = Instant::now();
        if values_on(2).await?.contains(&json!("old")) {
            value_seen_at = read_at;
        }
        values_on(0).await?.is_empty().then_some(())
    })
    .await;
    assert!(
        value_seen_at.elapsed() + CLOCK_LAG_MAX >= RETENTION,
        "the tombstone has expired too early"
    );
}
