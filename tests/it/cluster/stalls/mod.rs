//! A stalled cluster never returns an error that is fatal to a Kafka client.

mod broker_list;
mod error_codes;
mod producers;

use crate::harness::{Cluster, eventually};

/// Pauses all nodes but `survivor`, and waits until that node has noticed that it has no quorum.
async fn pause_others(cluster: &Cluster, survivor: usize) {
    for node in others(cluster, survivor) {
        cluster.pause(node).await;
    }
    eventually("the node notices that it has no quorum", async || {
        let response = cluster.client.get(cluster.url(survivor, "/readyz")).send().await.ok()?;
        (!response.status().is_success()).then_some(())
    })
    .await;
}

fn others(cluster: &Cluster, node: usize) -> impl Iterator<Item = usize> + use<> {
    (0..cluster.nodes.len()).filter(move |other| *other != node)
}
