//! Resolves topics by name or id, and broker addresses for a client's listener.

use super::state::Client;
use protocol::api::Isolation;
use protocol::kafka::ErrorCode;
use protocol::{PartitionId, TopicName};
use raft::NodeId;
use server_core::metadata::{Image, Topic};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// How long producers and consumers still see a broker that has exited. This is Kafka's
/// `broker.session.timeout.ms`.
const EXITED_BROKER_GRACE: Duration = Duration::from_secs(9);

/// A topic resolved from a request, with its name.
pub(super) struct ResolvedTopic {
    pub(super) name: TopicName,
    pub(super) topic: Arc<Topic>,
}

/// A broker's advertised address on the client's listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) node: i32,
    pub(super) host: String,
    pub(super) port: i32,
    pub(super) rack: Option<String>,
}

/// Looks up a topic by id, or by name if the id is nil.
pub(super) fn topic(image: &Image, name: &str, id: Uuid) -> Result<ResolvedTopic, ErrorCode> {
    if !id.is_nil() {
        let (name, topic) = image.topic_of(id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        return Ok(ResolvedTopic { name: name.clone(), topic: Arc::clone(topic) });
    }
    if name.is_empty() {
        // This request version identifies topics only by id, and the id is nil.
        return Err(ErrorCode::UNKNOWN_TOPIC_ID);
    }
    // An invalid name is reported as an unknown topic.
    let name = TopicName::new(name).map_err(|_invalid| ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    match image.topic(&name) {
        Ok(topic) => Ok(ResolvedTopic { topic: Arc::clone(topic), name }),
        Err(_unknown) => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    }
}

/// Converts a wire partition index. A negative index maps to an id that no partition has.
pub(super) fn partition(index: i32) -> PartitionId {
    PartitionId(u32::try_from(index).unwrap_or(u32::MAX))
}

/// Converts a node id to its wire type, saturating on overflow.
pub(super) fn node_id(node: NodeId) -> i32 {
    i32::try_from(node.0).unwrap_or(i32::MAX)
}

/// Converts a Raft term to a leader epoch, saturating on overflow.
pub(super) fn epoch(term: u64) -> i32 {
    i32::try_from(term).unwrap_or(i32::MAX)
}

/// Converts an offset to its wire type, saturating on overflow.
pub(super) fn offset(offset: u64) -> i64 {
    i64::try_from(offset).unwrap_or(i64::MAX)
}

impl Client {
    /// Returns a broker's address on this client's listener, or `None` if the broker has no such
    /// listener under any name.
    pub(super) fn address(&self, image: &Image, node: NodeId) -> Option<Address> {
        let address = self.broker().cluster().kafka_address(image, &self.listener, node)?;
        let (host, port) = address.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let rack = image.broker(node).and_then(|broker| broker.rack.clone());
        Some(Address { node: node_id(node), host, port: port.parse().ok()?, rack })
    }

    /// Returns the addresses of the live brokers on this client's listener.
    pub(super) fn brokers(&self, image: &Image) -> Vec<Address> {
        self.brokers_with_grace(image, Duration::ZERO)
    }

    /// Returns the addresses of the live brokers, and of those that have just exited.
    ///
    /// A transactional producer of librdkafka looks for a new group coordinator only after it has
    /// failed to connect to the previous one. It does not connect to a broker that the metadata
    /// omits, and waits indefinitely instead. A silent broker gets no grace, because each request
    /// to it would have to time out.
    pub(super) fn recent_brokers(&self, image: &Image) -> Vec<Address> {
        self.brokers_with_grace(image, EXITED_BROKER_GRACE)
    }

    /// A node that reaches only a minority may be the one that is cut off, so it lists all brokers.
    /// Clients forget the brokers that a response omits, and would otherwise be left with this node
    /// alone.
    fn brokers_with_grace(&self, image: &Image, grace: Duration) -> Vec<Address> {
        let cluster = self.broker().cluster();
        let all: Vec<NodeId> = image.brokers().map(|broker| broker.id).collect();
        let alive: Vec<NodeId> =
            all.iter().copied().filter(|id| cluster.liveness().is_alive(*id)).collect();
        let is_cut_off = 2 * alive.len() <= all.len();
        let is_listed = |id: &NodeId| {
            is_cut_off
                || alive.contains(id)
                || cluster.liveness().has_disconnected_within(*id, grace)
        };
        all.into_iter().filter(is_listed).filter_map(|id| self.address(image, id)).collect()
    }
}

/// Converts the `isolation_level` field of `Fetch` and `ListOffsets`.
pub(super) const fn isolation(level: i8) -> Isolation {
    if level == 0 { Isolation::Uncommitted } else { Isolation::Committed }
}
