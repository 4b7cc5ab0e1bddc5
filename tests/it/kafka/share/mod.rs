//! Share groups (KIP-932). The tests use the group `q` on the topic `t`.

mod administration;
mod consumer;
mod members;
mod records;
mod sessions;

use crate::harness::broker::{create_topic, produce, topic_partition};
use crate::harness::embedded::Cluster;
use consumer::ShareConsumer;

/// Starts one node, joins the member `m`, and then produces `values` to each partition. The group
/// has no back-off.
async fn start_with_share_consumer(partitions: u32, values: &[&str]) -> (Cluster, ShareConsumer) {
    let cluster = Cluster::start(1).await;
    create_topic(cluster.broker(0), "t", partitions).await;
    let mut consumer = ShareConsumer::connect(&cluster, 0, "m").await;
    assert_eq!(consumer.set("share.retry.backoff.ms", "0").await.0, 0);
    assert_eq!(consumer.heartbeat(0, Some(&["t"])).await.error_code, 0);
    for partition in 0..partitions {
        produce(cluster.broker(0), &topic_partition("t", partition), values).await;
    }
    (cluster, consumer)
}
