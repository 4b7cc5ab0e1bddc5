//! The exchange of quiescence claims: one message per peer and round replaces the heartbeats of all
//! idle groups.

use super::replica::ReplicaLiveness;
use crate::adapter::codec::{self, RpcKind};
use crate::transport::{ConnectionClass, HandlerResult, ProtocolViolation, Transport};
use crate::{NodeId, Role, Timing, Watermark};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use storage::{GroupId, Position};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

/// The time that each group of a node adds to the timeout of its claims. Confirmations are late on
/// an overloaded node, and waking all its groups would multiply the load.
const TIMEOUT_PER_GROUP: Duration = Duration::from_millis(1);

/// Returns how long a node with `groups` replicas waits for the confirmation of a claim.
pub(crate) fn claim_timeout(timing: Timing, groups: usize) -> Duration {
    timing.election_max + TIMEOUT_PER_GROUP * u32::try_from(groups).unwrap_or(u32::MAX)
}

/// A leader's assertion that it still leads a group and that the follower is fully caught up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QuiescenceClaim {
    group: GroupId,
    /// The incarnation of the target replica; see [`crate::Member`].
    incarnation: u32,
    /// The last entry in the log. It is applied and belongs to the leader's term.
    last: Position,
}

/// The claims of one heartbeat round, grouped by destination peer.
pub(crate) struct QuiescenceClaims {
    transport: Transport,
    tasks: TaskTracker,
    by_peer: BTreeMap<NodeId, (Vec<QuiescenceClaim>, Vec<Arc<ReplicaLiveness>>)>,
}

impl QuiescenceClaims {
    pub(crate) fn new(transport: Transport, tasks: TaskTracker) -> Self {
        Self { transport, tasks, by_peer: BTreeMap::new() }
    }

    /// Queues claims instead of a due heartbeat if the group is quiescent. Returns whether it is.
    /// The group wakes if no quorum has confirmed a claim within `timeout`.
    pub(crate) fn stand_in_for(
        &mut self,
        group: &Arc<ReplicaLiveness>,
        now: Instant,
        timeout: Duration,
    ) -> bool {
        group.quiescence.advance(
            now,
            timeout,
            || group.role(),
            || group.idle_state(),
            |follower, last| {
                let (claims, groups) = self.by_peer.entry(follower.node).or_default();
                let incarnation = follower.incarnation;
                claims.push(QuiescenceClaim { group: group.id, incarnation, last });
                groups.push(Arc::clone(group));
            },
        )
    }

    /// Sends each peer its claims, and wakes the groups whose claims it disputes.
    pub(crate) fn send(&mut self, timeout: Duration) {
        for (peer, (claims, groups)) in std::mem::take(&mut self.by_peer) {
            let transport = self.transport.clone();
            let sent_at = Instant::now();
            let kind = RpcKind::CLAIMS;
            let body = vec![storage::codec::encode(&claims).into()];
            self.tasks.spawn(async move {
                let call = transport.call(
                    peer,
                    ConnectionClass::Control,
                    kind,
                    GroupId::ZERO,
                    body,
                    sent_at + timeout,
                );
                // Do not wake the groups: heartbeats would not reach an unreachable peer either.
                let Ok(response) = call.await else { return };
                // A refusal counts as disputing every claim.
                let verdicts = codec::decode_reply::<Vec<bool>>(&response).ok();
                let verdicts = verdicts.and_then(|(verdicts, _)| verdicts.ok()).unwrap_or_default();
                for (index, group) in groups.iter().enumerate() {
                    if verdicts.get(index) == Some(&true) {
                        group.quiescence.confirm(peer, sent_at);
                    } else if group.quiescence.interrupt() {
                        group.send_heartbeat();
                    }
                }
            });
        }
    }
}

/// Responds to a peer's claims. A claim is confirmed if the local replica follows that peer in the
/// claimed term and has applied the claimed entry. An incomplete replica disputes it, because it
/// reports its gap when a heartbeat arrives.
pub(crate) fn handle_claims(
    from: NodeId,
    body: &[u8],
    group: impl Fn(GroupId) -> Option<Arc<ReplicaLiveness>>,
) -> HandlerResult {
    let claims: Vec<QuiescenceClaim> = storage::codec::decode(body)
        .map_err(|error| ProtocolViolation(format!("claims: {error}")))?;
    let now = Instant::now();
    let confirms = |claim: &QuiescenceClaim| {
        let agrees = |group: &Arc<ReplicaLiveness>| {
            let Watermark { applied, term, .. } = *group.replica.watermark.borrow();
            group.member.incarnation == claim.incarnation
                && group.role() == Role::Following { term: claim.last.term, leader: Some(from) }
                // A diverged replica can have applied another entry at that index.
                && applied.map(|index| Position::new(term, index)) == Some(claim.last)
                && !group.replica.gap.has_reports()
        };
        group(claim.group)
            .filter(agrees)
            .inspect(|liveness| liveness.heartbeat.confirm(now))
            .is_some()
    };
    Ok(codec::encode_reply(Ok(claims.iter().map(confirms).collect::<Vec<bool>>()), None))
}
