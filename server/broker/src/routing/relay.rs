//! Passes a call through a third broker, when the link to a group's leader is cut.
//!
//! Such a cut causes no election, because every leader keeps its majority. Without a relay, a
//! coordinator could neither admit nor end transactions in the partitions behind the link until it
//! healed.
//!
//! ```text
//!   request  len u32 LE │ `Envelope` │ the call's request
//!   reply    a reply whose control part is the result of sending │ the call's reply
//! ```
//!
//! The relaying broker does not decode the call and never relays it further. It reports whether the
//! call was sent, so the caller knows the outcome of a write as exactly as with one hop.

use super::Router;
use super::call::{NotServed, decode_control, encode_parts, split_field, undecodable};
use bytes::Bytes;
use raft::{CallError, ConnectionClass, GroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;

/// The kind of a relayed call.
pub(crate) const RELAY_KIND: u8 = 15;
/// The longest that a broker waits for the reply to a call that it relays.
const BUDGET_MAX: Duration = Duration::from_mins(10);

/// The destination of a call, and how to send it.
#[derive(Serialize, Deserialize)]
pub struct Envelope {
    pub to: NodeId,
    pub kind: u8,
    pub is_cancellable: bool,
    pub(super) budget: Duration,
}

/// Why the relaying broker got no reply.
#[derive(Serialize, Deserialize)]
enum RelayFailure {
    NotSent(String),
    Unanswered(String),
}

impl Envelope {
    fn class(&self) -> ConnectionClass {
        if self.is_cancellable { ConnectionClass::Read } else { ConnectionClass::Call }
    }
}

impl Router {
    /// Sends an encoded call, directly or through `via`, and returns the encoded reply.
    pub async fn send(
        &self,
        envelope: Envelope,
        via: Option<NodeId>,
        group: GroupId,
        body: Vec<Bytes>,
    ) -> Result<Bytes, CallError> {
        let to = envelope.to;
        let deadline = Instant::now() + envelope.budget;
        let Some(via) = via else {
            return self
                .node
                .call(to, envelope.class(), envelope.kind, group, body, deadline)
                .await;
        };
        let mut request = encode_parts(&envelope, Vec::new());
        request.extend(body);
        let reply =
            self.node.call(via, envelope.class(), RELAY_KIND, group, request, deadline).await?;
        let decoded = split_field(reply).and_then(|(_stages, reply)| decode_control(reply));
        let (result, reply): (Result<Result<(), RelayFailure>, NotServed>, Bytes) =
            decoded.map_err(|error| CallError::Unanswered { to, why: error.to_string() })?;
        match result {
            Ok(Ok(())) => Ok(reply),
            Ok(Err(RelayFailure::NotSent(why))) => Err(CallError::NotSent { to, why }),
            Ok(Err(RelayFailure::Unanswered(why))) => Err(CallError::Unanswered { to, why }),
            Err(_) => {
                Err(CallError::NotSent { to, why: format!("broker {via} does not relay calls") })
            }
        }
    }

    /// Sends another broker's call on to its destination, and returns the encoded reply.
    pub(crate) async fn serve_relay(
        &self,
        from: NodeId,
        group: GroupId,
        request: Bytes,
    ) -> Result<Vec<Bytes>, NotServed> {
        let (envelope, body): (Envelope, Bytes) =
            decode_control(request).map_err(|error| undecodable(from, &error))?;
        if envelope.kind == RELAY_KIND {
            return Err(undecodable(from, &"a call is relayed at most once"));
        }
        let to = envelope.to;
        let sent = if self.node.is_silent(to) {
            Err(CallError::NotSent { to, why: "it sends no heartbeats".to_owned() })
        } else {
            let budget = envelope.budget.min(BUDGET_MAX);
            self.send(Envelope { budget, ..envelope }, None, group, vec![body]).await
        };
        let (result, reply) = match sent {
            Ok(reply) => (Ok(()), Some(reply)),
            Err(CallError::NotSent { why, .. }) => (Err(RelayFailure::NotSent(why)), None),
            Err(CallError::Unanswered { why, .. }) => (Err(RelayFailure::Unanswered(why)), None),
        };
        let mut parts = encode_parts(&Ok::<_, NotServed>(result), Vec::new());
        parts.extend(reply);
        Ok(parts)
    }
}
