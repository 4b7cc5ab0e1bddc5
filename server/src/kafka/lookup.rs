//! Topics by name or id, and where brokers are as this client reaches them.

use super::state::Client;
use crate::metadata::{Image, Topic};
use protocol::kafka::ErrorCode;
use protocol::{PartitionId, TopicName};
use raft::NodeId;
use std::sync::Arc;
use uuid::Uuid;

/// A topic that a request names.
pub(super) struct Named {
    pub(super) name: TopicName,
    pub(super) topic: Arc<Topic>,
}

/// Where a broker is, for this client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) node: i32,
    pub(super) host: String,
    pub(super) port: i32,
    pub(super) rack: Option<String>,
}

/// A topic by its id, or by its name where the id is that of no topic.
pub(super) fn topic(image: &Image, name: &str, id: Uuid) -> Result<Named, ErrorCode> {
    if !id.is_nil() {
        let (name, topic) = image.topic_of(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        return Ok(Named { name: name.clone(), topic: Arc::clone(topic) });
    }
    if name.is_empty() {
        // The request knows ids only, and has none.
        return Err(ErrorCode::UNKNOWN_TOPIC_ID);
    }
    // What cannot be a name is that of no topic.
    let name = TopicName::new(name).map_err(|_invalid| ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    match image.topic(&name) {
        Ok(topic) => Ok(Named { topic: Arc::clone(topic), name }),
        Err(_unknown) => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    }
}

/// The number of a partition; one below 0 is that of none.
pub(super) fn partition(number: i32) -> PartitionId {
    PartitionId(u32::try_from(number).unwrap_or(u32::MAX))
}

/// A node's number as the protocol has it.
pub(super) fn node_id(node: NodeId) -> i32 {
    i32::try_from(node.0).unwrap_or(i32::MAX)
}

/// A term as a leader epoch.
pub(super) fn epoch(term: u64) -> i32 {
    i32::try_from(term).unwrap_or(i32::MAX)
}

/// An offset as the protocol has it.
pub(super) fn offset(offset: u64) -> i64 {
    i64::try_from(offset).unwrap_or(i64::MAX)
}

impl Client {
    /// Where a client of this listener reaches a broker, if that has the listener too.
    pub(super) fn address(&self, image: &Image, node: NodeId) -> Option<Address> {
        let address = image.listeners_of(node)?.get(&*self.listener)?;
        let (host, port) = address.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let rack = image.broker(node).and_then(|broker| broker.rack.clone());
        Some(Address { node: node_id(node), host, port: port.parse().ok()?, rack })
    }

    /// Returns the addresses of the live brokers on this client's listener.
    ///
    /// A node that reaches only a minority may be the one that is cut off, so it lists all brokers. Clients forget the
    /// brokers that a response omits, and would otherwise be left with this node alone.
    pub(super) fn brokers(&self, image: &Image) -> Vec<Address> {
        let cluster = self.broker().cluster();
        let all: Vec<NodeId> = image.brokers().map(|broker| broker.id).collect();
        let alive: Vec<NodeId> = all.iter().copied().filter(|id| cluster.answers(*id)).collect();
        let listed = if 2 * alive.len() > all.len() { alive } else { all };
        listed.into_iter().filter_map(|id| self.address(image, id)).collect()
    }
}
