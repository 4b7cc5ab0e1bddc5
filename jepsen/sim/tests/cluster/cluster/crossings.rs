//! Runs the [crossings](crate::scenario) on the simulated cluster.

use super::Cluster;
use crate::scenario::Stage;
use protocol::TopicName;
use raft::NodeId;
use serde_json::Value;
use simulation::Termination;
use std::time::Duration;

impl Stage for Cluster {
    const RACK: &str = jepsen::cluster::RACK;
    /// Long enough for the groups to become quiescent.
    const IDLE: Duration = Duration::from_secs(20);

    async fn send(
        &self,
        node: u64,
        line: &str,
        idempotency_key: Option<&str>,
        body: &Value,
    ) -> Result<Value, String> {
        self.outside.try_send(NodeId(node), line, idempotency_key, body).await
    }

    fn kill(&mut self, node: u64) {
        self.trace.record_node_event(NodeId(node), "loses power".to_owned());
        self.end_process(NodeId(node), Termination::PowerCut);
    }

    async fn start_node(&mut self, node: u64) {
        self.start(NodeId(node)).await;
    }

    async fn is_repacked(&self, topic: &str, _live_bytes: u64) -> bool {
        self.processes().all(|(_, process)| {
            let image = process.server.broker().cluster().metadata();
            let group = image.topic(&TopicName::new(topic).unwrap()).unwrap().partitions[0].group;
            let log = process.life.store.log(group).unwrap();
            let purged_below = log.state().purged.map(|marker| marker.next_offset);
            log.packs().is_some_and(|packs| Some(packs.end()) == purged_below)
        })
    }

    async fn follower_bytes(&self, node: u64) -> u64 {
        let process = self.members[&NodeId(node)].process.as_ref().unwrap();
        process.server.broker().replicas().follower_fetched_bytes()
    }

    fn lose_objects(&self, topic_id: &str) {
        self.bucket().lose_records(topic_id);
    }
}
