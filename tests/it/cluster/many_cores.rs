//! Runs nodes as if they had 32 cores, to find races that a small machine hides. They then have 32
//! workers, more commit threads and permits, and eight data connections to each peer.

use crate::harness::load::Load;
use crate::harness::{Cluster, Options};
use serde_json::json;
use tokio_util::sync::CancellationToken;

const PARTITIONS: u32 = 12;
/// The size of a record that bypasses the journal. Eight of them fill a segment.
const LARGE_BYTES: usize = 120_000;

/// Writes large records until `stop`, and returns the acknowledged ones with their offsets.
async fn write_large(
    client: reqwest::Client,
    urls: Vec<String>,
    writer: usize,
    stop: CancellationToken,
) -> Vec<(u64, String)> {
    let mut acknowledged = Vec::new();
    for (number, url) in urls.iter().cycle().enumerate().take(60) {
        if stop.is_cancelled() {
            break;
        }
        let value = format!("{writer}-{number}-{}", "x".repeat(LARGE_BYTES));
        let request = client.post(url).json(&json!({"records": [{"value": value}]}));
        if let Ok(response) = request.send().await
            && response.status() == 200
            && let Ok(body) = response.json::<serde_json::Value>().await
        {
            acknowledged.push((body["offsets"][0]["offset"].as_u64().unwrap(), value));
        }
    }
    acknowledged
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_many_cores_keep_every_record_through_kills() {
    let mut cluster =
        Cluster::prepare(Options::three("segment").with_flag("--segment-bytes", 1 << 20));
    for index in 0..3 {
        cluster.nodes[index].has_many_cores = true;
        cluster.start_node(index);
    }
    cluster.wait_until_healthy().await;
    for (topic, partitions) in [("small", PARTITIONS), ("large", 2)] {
        let request = cluster.client.put(cluster.url(0, &format!("/v1/topics/{topic}")));
        let response = request.json(&json!({"partitions": partitions})).send().await.unwrap();
        assert_eq!(response.status(), 201, "{}", response.text().await.unwrap());
    }
    let load = Load::start(&cluster, "small", PARTITIONS);
    let stop = CancellationToken::new();
    let mut writers = tokio::task::JoinSet::new();
    for writer in 0..6 {
        let path = format!("/v1/topics/large/partitions/{}/records", writer % 2);
        let urls = (0..3).map(|node| cluster.url(node, &path)).collect();
        let writing = write_large(cluster.client.clone(), urls, writer, stop.clone());
        writers.spawn(async move { (writer % 2, writing.await) });
    }
    for node in 0..2 {
        load.wait_for_acks(300).await;
        cluster.kill(node);
        load.wait_for_acks(100).await;
        cluster.start_node(node);
        cluster.wait_until_healthy().await;
    }
    stop.cancel();
    let history = load.stop().await;
    for partition in 0..PARTITIONS {
        history.check(partition, &cluster.read_all(0, "small", partition).await);
    }
    let mut count = 0;
    let written = writers.join_all().await;
    let logs = [cluster.read_all(0, "large", 0).await, cluster.read_all(0, "large", 1).await];
    for (partition, acknowledged) in written {
        count += acknowledged.len();
        assert!(acknowledged.iter().all(|record| logs[partition].contains(record)));
    }
    assert!(count > 0, "no large record was acknowledged");
}
