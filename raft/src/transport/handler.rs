//! The interface through which the upper layer handles peer requests.

use super::handshake::{HandshakeRejection, Hello};
use super::lane::ConnectionClass;
use super::node_id::NodeId;
use bytes::Bytes;
use futures::future::BoxFuture;
use std::sync::Arc;
use storage::GroupId;
use uuid::Uuid;

/// A request from a peer.
#[derive(Debug, Clone)]
pub struct Request {
    /// The node that sent the request.
    pub from: NodeId,
    /// The disk id of the sender.
    pub disk: Uuid,
    /// The class of the connection on which the request arrived.
    pub lane: ConnectionClass,
    /// The request type, defined by the layer that uses this connection class.
    pub kind: u8,
    /// The group to which the request is addressed.
    pub group: GroupId,
    /// The body, a slice of the connection's read buffer. Copy any part that is kept for long,
    /// because a slice keeps the whole frame in memory.
    pub body: Bytes,
}

/// A protocol violation that no correct peer would commit. It closes the connection on which the
/// request arrived.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ProtocolViolation(pub String);

/// The buffers of a reply, which are written without being concatenated.
pub type HandlerResult = Result<Vec<Bytes>, ProtocolViolation>;

/// A handler for peer requests. Each request runs in its own task, so requests on one connection
/// may complete out of order. The task runs to completion even if the connection is lost. It is
/// dropped when the transport shuts down or, on a read connection, when the caller stops waiting.
/// The requests of a data or catch-up connection are polled for the first time in the order of
/// their arrival.
pub trait Handler: Send + Sync + 'static {
    /// Decides whether the peer may connect. The rejection reason is logged locally and is not sent
    /// to the peer.
    fn admit(&self, hello: &Hello) -> Result<(), HandshakeRejection>;
    /// Handles one request.
    fn handle(self: Arc<Self>, request: Request) -> BoxFuture<'static, HandlerResult>;
    /// Returns whether `node` may be a member of the group although the local log does not list it,
    /// because this replica missed a membership change or its log is still empty.
    fn may_replicate(&self, _group: GroupId, _node: NodeId) -> bool {
        true
    }
    /// Returns whether the local replica of the group may vote and follow a leader.
    fn takes_part_in(&self, _group: GroupId) -> bool {
        true
    }
    /// Returns whether the `state` of a leader's snapshot may replace that of the local replica.
    fn accepts_snapshot(&self, _group: GroupId, _state: &[u8]) -> bool {
        true
    }
    /// Returns the name of a group for log messages.
    fn name_of(&self, group: GroupId) -> String {
        format!("group {group}")
    }
}
