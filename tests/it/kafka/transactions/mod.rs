//! Transactions in both Kafka protocols, before and after KIP-890.

mod coordinator;
mod eviction;
mod failures;
mod limits;
mod members;
mod moves;
mod offsets;
mod orphans;
mod producer;
mod reads;
mod repacking;
pub mod session;

use crate::harness::broker::create_topic;
use crate::harness::embedded::Cluster;
use server_core::config::Config;

/// Starts one node with the given topics, each with one partition. Also returns the node's Kafka
/// address.
async fn start_with_topics(
    topics: &[&str],
    configure: impl Fn(&mut Config),
) -> (Cluster, Vec<String>) {
    let cluster = Cluster::start_with(1, configure).await;
    for topic in topics {
        create_topic(cluster.broker(0), topic, 1).await;
    }
    let addresses = addresses_of(&cluster);
    (cluster, addresses)
}

fn addresses_of(cluster: &Cluster) -> Vec<String> {
    let servers = cluster.servers.iter().flatten();
    servers.map(|server| server.kafka_addresses()[0].to_string()).collect()
}
