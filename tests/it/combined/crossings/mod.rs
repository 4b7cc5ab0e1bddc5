//! Runs the [crossings](scenario) on real processes.

mod scenario;

use crate::harness::http::metric_value;
use crate::harness::{Cluster, Options};
use crate::tiering::objects_in;
use scenario::{MOVE_BYTES_PER_SECOND, NODES, Stage};
use serde_json::Value;
use std::time::Duration;
use tempfile::TempDir;

struct Processes {
    cluster: Cluster,
    tier: TempDir,
}

fn index_of(node: u64) -> usize {
    node as usize - 1
}

impl Stage for Processes {
    const RACK: &str = "here";
    const IDLE: Duration = Duration::from_secs(2);

    async fn send(
        &self,
        node: u64,
        line: &str,
        idempotency_key: Option<&str>,
        body: &Value,
    ) -> Result<Value, String> {
        self.cluster.try_send(index_of(node), line, idempotency_key, body).await
    }

    fn kill(&mut self, node: u64) {
        self.cluster.kill(index_of(node));
    }

    async fn start_node(&mut self, node: u64) {
        self.cluster.start_node(index_of(node));
    }

    /// Until the purge, the headers of the segments make the log twice as large as its records.
    async fn is_repacked(&self, topic: &str, live_bytes: u64) -> bool {
        let view = self.cluster.describe(topic).await.unwrap_or_default();
        view["partitions"][0]["size_bytes"].as_u64().is_some_and(|size| size < live_bytes * 3 / 2)
    }

    async fn follower_bytes(&self, node: u64) -> u64 {
        metric_value(
            &self.cluster.http(index_of(node)).metrics().await,
            "ottla_follower_fetched_bytes",
        )
    }

    fn lose_objects(&self, topic_id: &str) {
        let objects = objects_in(self.tier.path()).into_iter();
        for object in objects.filter(|path| path.iter().any(|part| part == topic_id)) {
            // A sweep may remove an unlisted object first.
            drop(std::fs::remove_file(object));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_rewrite_survives_every_way_of_catching_up() {
    let tier = tempfile::tempdir().unwrap();
    let mut options = Options::with_nodes(NODES.len())
        .with_stable_leaders()
        .with_flag("--retention-check-ms", 500)
        .with_flag("--move-bytes-per-second", MOVE_BYTES_PER_SECOND);
    options.flags.push(format!("--rack={}", Processes::RACK));
    options.flags.push(format!("--tier-location={}", tier.path().display()));
    let mut stage = Processes { cluster: Cluster::start(options).await, tier };
    Box::pin(scenario::run(&mut stage)).await;
    let logs = stage.cluster.logs();
    for alarm in ["replicas differ", "compaction failed", "is not a member of the group"] {
        assert!(!logs.contains(alarm), "a node has logged: {alarm}");
    }
}
