//! Errors of calls to peers.

use super::node_id::NodeId;

/// The reason why a call got no response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request never left this node, so the peer has definitely not seen it.
    #[error("node {to}: not sent: {why}")]
    NotSent {
        /// The peer that the call was addressed to.
        to: NodeId,
        /// Why it was not sent.
        why: String,
    },
    /// The request was sent, and the peer may have processed it.
    #[error("node {to}: no response: {why}")]
    Unanswered {
        /// The peer that the call was addressed to.
        to: NodeId,
        /// Why no response arrived.
        why: String,
    },
}
