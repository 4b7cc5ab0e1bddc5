//! The partitions of a `ShareFetch` or `ShareAcknowledge` request: their leaders and their results.

use super::ShareError;
use crate::share_sessions::PartitionKey;
use crate::state::Client;
use crate::{errors, lookup};
use protocol::kafka::ErrorCode;
use protocol::kafka::share_fetch::{LeaderIdAndEpoch, NodeEndpoint, PartitionData, TopicResponse};
use server_broker::{LeaderRequirement, NotServed, QueueLeader};
use server_core::coordinator::GroupName;
use server_core::error::ErrorKind;
use server_core::metadata::{Image, Placement};
use server_core::security::Operation;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// Finds the leaders of a queue on this node, in the topics that the client may read.
pub(super) struct LeaderLookup<'a> {
    client: &'a Client,
    queue: &'a GroupName,
    image: Arc<Image>,
    /// The result of authorizing each topic, so that a denial is audited once.
    topics: BTreeMap<Uuid, Result<(), ErrorCode>>,
}

impl<'a> LeaderLookup<'a> {
    pub(super) fn new(client: &'a Client, queue: &'a GroupName) -> Self {
        Self { client, queue, image: client.broker().cluster().metadata(), topics: BTreeMap::new() }
    }

    /// Returns the leader in a partition, or `None` if this node knows of no such queue on the
    /// topic.
    pub(super) fn get(
        &mut self,
        key: PartitionKey,
    ) -> Result<Option<Arc<QueueLeader>>, ShareError> {
        let (topic, index) = key;
        let authorized = *self.topics.entry(topic).or_insert_with(|| {
            self.client.authorize_topic(&self.image, "", topic, Operation::Read).map(drop)
        });
        authorized.map_err(|code| (code, "unknown or unauthorized topic".to_owned()))?;
        let placement = placement(&self.image, key).ok_or_else(|| {
            (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, format!("the topic has no partition {index}"))
        })?;
        match self.client.broker().queues().leader(self.queue.as_str(), placement.group) {
            Ok(leader) => Ok(Some(leader)),
            Err(NotServed::Failed(error))
                if matches!(error.kind, ErrorKind::UnknownQueue | ErrorKind::UnknownTopic) =>
            {
                Ok(None)
            }
            Err(failure) => Err((errors::of_share_fetch(&failure), message_of(failure))),
        }
    }
}

/// The partitions of a response.
#[derive(Default)]
pub(super) struct PartitionResults(BTreeMap<PartitionKey, PartitionData>);

impl PartitionResults {
    /// Returns the entry of a partition, and adds an empty one if there is none.
    pub(super) fn entry(&mut self, key: PartitionKey) -> &mut PartitionData {
        self.0
            .entry(key)
            .or_insert_with(|| PartitionData { partition_index: key.1, ..PartitionData::default() })
    }

    /// Fills in the current leader of each partition that this node does not lead, and returns the
    /// addresses of those leaders (KIP-951).
    pub(super) async fn redirect(&mut self, client: &Client) -> Vec<NodeEndpoint> {
        let image = client.broker().cluster().metadata();
        let mut placements = Vec::new();
        let mut moved = Vec::new();
        for (key, data) in &mut self.0 {
            let codes = [data.error_code, data.acknowledge_error_code];
            if codes.contains(&ErrorCode::NOT_LEADER_OR_FOLLOWER.0)
                && let Some(placement) = placement(&image, *key)
            {
                placements.push(placement);
                moved.push((placement.group, data));
            }
        }
        if moved.is_empty() {
            return Vec::new();
        }
        let replicas = client.broker().replicas();
        let leaders = Box::pin(replicas.leaders(&placements, LeaderRequirement::Elsewhere)).await;
        let mut nodes = BTreeSet::new();
        for (group, data) in moved {
            if let Some(&(node, term)) = leaders.get(&group) {
                data.current_leader = LeaderIdAndEpoch {
                    leader_id: lookup::node_id(node),
                    leader_epoch: lookup::epoch(term),
                };
                nodes.insert(node);
            }
        }
        let addresses = nodes.into_iter().filter_map(|node| client.address(&image, node));
        addresses
            .map(|address| NodeEndpoint {
                node_id: address.node,
                host: address.host,
                port: address.port,
                rack: address.rack,
            })
            .collect()
    }

    /// Groups the partitions by topic, and counts their errors under `api`.
    pub(super) fn into_topics(self, client: &Client, api: &'static str) -> Vec<TopicResponse> {
        let mut topics: Vec<TopicResponse> = Vec::new();
        for ((topic_id, _), data) in self.0 {
            for code in [data.error_code, data.acknowledge_error_code] {
                client.state.metrics.record_error(api, ErrorCode(code));
            }
            match topics.last_mut() {
                Some(topic) if topic.topic_id == topic_id => topic.partitions.push(data),
                _ => topics.push(TopicResponse { topic_id, partitions: vec![data] }),
            }
        }
        topics
    }
}

pub(super) fn message_of(failure: NotServed) -> String {
    match failure {
        NotServed::NotLeader { .. } => "this broker does not lead the partition".to_owned(),
        NotServed::Failed(error) | NotServed::Removed(error) => error.message,
    }
}

fn placement(image: &Image, (topic, index): PartitionKey) -> Option<&Placement> {
    image.topic_of(topic)?.1.partitions.get(usize::try_from(index).ok()?)
}
