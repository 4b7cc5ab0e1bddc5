//! Reads from the replica in the reader's rack, and the preferred rack of leaders.

mod http;
mod kafka;
mod leaders;

use crate::harness::broker::{produce, topic_partition};
use crate::harness::cli::run_at;
use crate::harness::embedded::{Cluster, eventually};
use crate::kafka::Connection;
use protocol::kafka::create_topics::{CreatableReplicaAssignment, CreatableTopic, Request};
use std::process::Output;

/// The indices of the nodes. The last one shares the follower's rack, but has no replica of `t`.
const LEADER: usize = 0;
const FOLLOWER: usize = 1;
const NEIGHBOR: usize = 3;
const RACKS: [&str; 4] = ["a", "b", "c", "b"];

/// Starts a cluster whose topic `t` is on brokers 1, 2 and 3, and has the record `first`.
async fn start_in_racks() -> Cluster {
    let cluster = Cluster::start_with(4, |config| {
        config.rack = Some(RACKS[usize::try_from(config.node_id).unwrap() - 1].to_owned());
        crate::harness::embedded::stable_leaders(config);
        // Replicas stay where the tests put them, even on a full disk.
        config.balance_every = std::time::Duration::ZERO;
        config.repair_after = std::time::Duration::ZERO;
    })
    .await;
    create_topic_on(&cluster, "t", [1, 2, 3]).await;
    append_on_leader(&cluster, "first").await;
    cluster
}

async fn create_topic_on(cluster: &Cluster, name: &str, brokers: [i32; 3]) {
    let topic = CreatableTopic {
        name: name.to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment {
            partition_index: 0,
            broker_ids: brokers.into(),
        }],
        configs: Vec::new(),
    };
    let request = Request { topics: vec![topic], ..Default::default() };
    let response = Connection::to_node(cluster, LEADER).await.call(7, &request).await;
    assert_eq!(response.topics[0].error_code, 0);
    let topic = crate::harness::broker::topic(name);
    eventually("every node knows the topic", async || {
        cluster.running().all(|broker| broker.cluster().lookup(&topic).is_ok()).then_some(())
    })
    .await;
    wait_for_leader(cluster, name, brokers[0]).await;
}

async fn wait_for_leader(cluster: &Cluster, topic: &str, broker: i32) {
    let client = cluster.client(LEADER);
    let path = format!("/v1/topics/{topic}");
    eventually("the expected broker leads", async || {
        (client.json(&path).await["partitions"][0]["leader"] == broker).then_some(())
    })
    .await;
}

async fn append_on_leader(cluster: &Cluster, value: &str) {
    produce(cluster.broker(LEADER), &topic_partition("t", 0), &[value]).await;
}

/// Returns the bytes that the node at `FOLLOWER` has served as a follower.
async fn follower_bytes(cluster: &Cluster) -> u64 {
    let response = cluster.client(FOLLOWER).get("/metrics").send().await.unwrap();
    let text = response.text().await.unwrap();
    let value = text.lines().find_map(|it| it.strip_prefix("ottla_follower_fetched_bytes_total "));
    value.unwrap().parse().unwrap()
}

/// Appends the record `second`, which the follower cannot store although it runs, because its disk
/// counts as full.
async fn leave_follower_behind(cluster: &mut Cluster) {
    cluster.stop_node(FOLLOWER).await;
    append_on_leader(cluster, "second").await;
    let config = &mut cluster.configs[FOLLOWER];
    config.disk_low_bytes = Some(1 << 60);
    config.disk_full_bytes = Some(1 << 60);
    cluster.start_node(FOLLOWER).await;
    let topic = crate::harness::broker::topic("t");
    eventually("the follower knows the topic", async || {
        cluster.broker(FOLLOWER).cluster().lookup(&topic).ok()
    })
    .await;
}

async fn run_line(cluster: &Cluster, node: usize, line: &str) -> Output {
    run_at(&cluster.address(node).to_string(), &line.split(' ').collect::<Vec<_>>()).await
}
