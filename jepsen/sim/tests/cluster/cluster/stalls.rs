//! The drill of a leader whose disk stalls while its process and its links keep working.

use super::Cluster;
use crate::scenario::Stage;
use protocol::TopicName;
use protocol::api::{PartitionView, TopicView};
use raft::NodeId;
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long a replica with a stalled disk may lead, or count as in sync.
const DETECTION_MAX: Duration = Duration::from_secs(30);
/// How long the drill then watches for the leadership to return.
const WATCH_TIME: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl Cluster {
    async fn first_partition(&self, node: NodeId, topic: &TopicName) -> PartitionView {
        let view = self.send(node.0, &format!("GET /v1/topics/{topic}"), None, &Value::Null).await;
        serde_json::from_value::<TopicView>(view.unwrap()).unwrap().partitions.remove(0)
    }

    pub(super) async fn stall_leader(&self, node: NodeId, topic: &TopicName) {
        self.produce(node, topic, 1).await.unwrap();
        let before = self.first_partition(node, topic).await;
        let stalled = before.leader.unwrap();
        let other = NodeId(before.replicas.into_iter().find(|it| *it != stalled).unwrap());
        let machine = &self.members[&NodeId(stalled)].machine;
        machine.stall_disk(Duration::from_hours(1));
        let deadline = Instant::now() + DETECTION_MAX;
        // The followers may or may not commit this write without the leader's disk.
        timeout(POLL_INTERVAL, self.produce(other, topic, 1)).await.ok();
        let is_excluded = |view: &PartitionView| {
            view.leader.is_some_and(|it| it != stalled) && !view.in_sync.contains(&stalled)
        };
        loop {
            let view = self.first_partition(other, topic).await;
            if is_excluded(&view) {
                break;
            }
            assert!(Instant::now() < deadline, "node {stalled} has a stalled disk, but {view:?}");
            sleep(POLL_INTERVAL).await;
        }
        let until = Instant::now() + WATCH_TIME;
        while Instant::now() < until {
            sleep(POLL_INTERVAL).await;
            let view = self.first_partition(other, topic).await;
            let is_back = view.leader == Some(stalled) || view.in_sync.contains(&stalled);
            assert!(!is_back, "node {stalled} still has a stalled disk, but {view:?}");
        }
        assert_eq!(self.produce(other, topic, 1).await, Ok(()), "beside a stalled disk");
        machine.stall_disk(Duration::ZERO);
    }
}
