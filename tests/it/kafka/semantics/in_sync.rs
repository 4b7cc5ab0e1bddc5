//! Every node reports the in-sync replicas that the partition's leader sees.

use crate::harness::broker::{deadline, topic};
use crate::harness::embedded::{Cluster, eventually};
use crate::kafka::Connection;
use protocol::PartitionId;
use protocol::kafka::describe_topic_partitions as describe;
use raft::NodeId;
use serde_json::json;
use server_broker::{MoveRequest, PartitionMove};

/// Waits until `Metadata` and `DescribeTopicPartitions` report these in-sync and offline replicas
/// on each running node.
async fn wait_until_reported(cluster: &Cluster, in_sync: &[i32], offline: &[i32]) {
    let topics = vec![describe::TopicRequest { name: "t".to_owned() }];
    let request = describe::Request { topics, ..Default::default() };
    for node in (0..cluster.servers.len()).filter(|node| cluster.servers[*node].is_some()) {
        let mut kafka = Connection::to_node(cluster, node).await;
        eventually("the node reports the replicas", async || {
            let metadata = kafka.partitions("t").await.pop()?;
            let described = kafka.call(0, &request).await.topics.pop()?.partitions.pop()?;
            let reports = [
                (metadata.isr_nodes, metadata.offline_replicas),
                (described.isr_nodes, described.offline_replicas),
            ];
            reports.iter().all(|report| report.0 == in_sync && report.1 == offline).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lagging_replica_is_reported_by_every_node() {
    // A repair would move the replica off the full disk.
    let no_repair = std::time::Duration::ZERO;
    let mut cluster = Cluster::start_with(4, |config| config.repair_after = no_repair).await;
    let http = cluster.client(0);
    http.create_topic("t", json!({})).await;
    // Node 4 has no replica.
    let replicas = [1, 2, 3].map(NodeId).into();
    let moves = vec![PartitionMove { topic: topic("t"), partition: PartitionId(0), replicas }];
    let request = MoveRequest::Partitions(moves);
    cluster.broker(0).moves().move_replicas(request, deadline()).await.unwrap();
    wait_until_reported(&cluster, &[1, 2, 3], &[]).await;

    cluster.stop_node(2).await;
    eventually("a record is appended", async || {
        http.produce("t", &["v"]).await.status().is_success().then_some(())
    })
    .await;
    wait_until_reported(&cluster, &[1, 2], &[3]).await;

    // Node 3 comes back with a disk that counts as full, so it cannot catch up.
    let config = &mut cluster.configs[2];
    config.disk_low_bytes = Some(1 << 60);
    config.disk_full_bytes = Some(1 << 60);
    cluster.start_node(2).await;
    wait_until_reported(&cluster, &[1, 2], &[]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_partition_has_all_live_replicas_in_sync() {
    let cluster = Cluster::start(3).await;
    let mut kafka = Connection::to_node(&cluster, 0).await;
    cluster.client(0).create_topic("t", json!({ "partitions": 12 })).await;
    let partitions = eventually("all partitions have leaders", async || {
        let partitions = kafka.partitions("t").await;
        let have_leaders =
            partitions.iter().all(|it| it.leader_id >= 0 && it.offline_replicas.is_empty());
        (partitions.len() == 12 && have_leaders).then_some(partitions)
    })
    .await;
    for partition in partitions {
        assert_eq!(partition.isr_nodes, partition.replica_nodes);
    }
    cluster.stop().await;
}
