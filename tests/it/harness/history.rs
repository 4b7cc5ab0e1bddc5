//! Reads the event history of a cluster.

use super::{Cluster, eventually};
use protocol::api::EventView;
use serde::Deserialize;

#[derive(Debug, Deserialize)]
pub struct Gap {
    pub from_ms: Option<i64>,
    pub at_ms: i64,
    pub node: u64,
    pub reason: String,
}

#[derive(Debug, Deserialize)]
pub struct History {
    pub events: Vec<EventView>,
    pub gaps: Vec<Gap>,
    pub position: String,
}

impl History {
    /// Reads from one node until the history satisfies `condition`.
    pub async fn when(
        cluster: &Cluster,
        node: usize,
        query: &str,
        condition: impl Fn(&Self) -> bool,
    ) -> Self {
        eventually("the history is as expected", async || {
            let body = cluster.get(node, &format!("/v1/events?limit=10000{query}")).await?;
            Some(serde_json::from_value(body).unwrap()).filter(&condition)
        })
        .await
    }

    /// Returns a history to which all nodes have contributed.
    pub async fn complete(cluster: &Cluster, node: usize) -> Self {
        Self::when(cluster, node, "", |history| !history.has_gap("unreachable")).await
    }

    pub fn has_gap(&self, reason: &str) -> bool {
        self.gaps.iter().any(|gap| gap.reason == reason)
    }

    /// Returns whether `event` is listed exactly once, or falls into a gap of its node.
    pub fn accounts_for(&self, event: &EventView) -> bool {
        let covers = |gap: &Gap| {
            gap.node == event.node && gap.from_ms <= Some(event.at_ms) && event.at_ms <= gap.at_ms
        };
        match self.events.iter().filter(|it| *it == event).count() {
            0 => self.gaps.iter().any(covers),
            count => count == 1,
        }
    }
}

/// Returns whether `event` has reached the file of its node.
pub fn is_saved(cluster: &Cluster, event: &EventView) -> bool {
    let node = cluster.nodes.iter().find(|node| node.id == event.node).unwrap();
    let file = std::fs::read_to_string(node.data.join("events")).unwrap_or_default();
    file.contains(&serde_json::to_string(event).unwrap())
}
