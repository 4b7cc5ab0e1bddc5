//! Fast failover: when a leader's process exits or stops responding, its groups do not wait for openraft's election
//! timeout.
//!
//! | the leader's node | its groups fail over |
//! |---|---|
//! | closed its connections, and its port refuses new ones | immediately |
//! | has sent nothing, not even a transport heartbeat, and the group has had no leader contact | after `election_min` or longer: see `election_timeout` |
//! | is alive, and only its disk or this group hangs | after openraft's timeout, if heartbeats stop |
//!
//! Failure detection is only a hint and never weakens the voting rules. A follower that suspects its leader releases
//! its own lease on that leader (so that it would grant a vote) and starts a pre-vote. Peers that still have contact
//! with the leader reject it, as they would any other. A false suspicion costs one message. If a leader hangs and then
//! resumes, its own lease ([`crate::Timing`]) has expired before any follower released its lease because of the
//! silence.
//!
//! The followers of a group campaign one after another to avoid split votes. The order varies by group, so the
//! leaderships of a failed node spread over the remaining nodes.

use super::replica::ReplicaLiveness;
use crate::transport::{PeerEvent, Transport};
use crate::{Member, NodeId, Role};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage::GroupId;
use tokio::sync::broadcast::{Receiver, error::RecvError};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The delay between the campaigns of two followers: enough for a pre-vote and a vote persisted on both disks. It
/// doubles each round, because a busy machine may need longer.
const TURN: Duration = Duration::from_millis(100);
/// The delay before the first campaign, so that the other followers have also detected the failure and will grant their
/// votes.
const NOTICE: Duration = Duration::from_millis(50);
/// The delay before the first campaign after a leader went silent, which each follower detects with its own timer.
const SILENCE_NOTICE: Duration = Duration::from_millis(20);
/// The number of times each follower campaigns before falling back to the election timeout.
const ROUNDS: u32 = 6;

/// Starts a failover for the groups led by any peer whose process exits.
pub(crate) async fn watch(
    mut events: Receiver<PeerEvent>,
    groups: impl Fn() -> Vec<Arc<ReplicaLiveness>>,
    tasks: TaskTracker,
    closing: CancellationToken,
) {
    loop {
        let event = tokio::select! {
            () = closing.cancelled() => return,
            event = events.recv() => event,
        };
        match event {
            Ok(PeerEvent::Down(gone)) => {
                for group in groups().into_iter().filter(|group| group.leader() == Some(gone)) {
                    tasks.spawn(succeed(group, gone, Instant::now() + NOTICE, || false));
                }
            }
            Ok(PeerEvent::Up(_)) | Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

/// The detector for leaders whose nodes have stopped responding.
pub(crate) struct LeaderFailureDetector {
    transport: Transport,
    tasks: TaskTracker,
}

impl LeaderFailureDetector {
    pub(crate) fn new(transport: Transport, tasks: TaskTracker) -> Self {
        Self { transport, tasks }
    }

    /// Schedules a failover if both the group's leader and its node will have been silent for `silence` by the next
    /// round.
    pub(crate) fn look(
        &self,
        group: &Arc<ReplicaLiveness>,
        silence: Duration,
        next_round: Instant,
    ) {
        let Role::Following { leader: Some(leader), .. } = group.role() else { return };
        let heartbeat = &group.heartbeat;
        let Some(heard) = heartbeat.heard().filter(|heard| *heard + silence <= next_round) else {
            return;
        };
        let Some(alive) = self.transport.last_heard(leader) else { return };
        let since = heard.max(alive);
        let due = since + silence;
        if due <= next_round && heartbeat.doubt(since) {
            let (group, transport) = (Arc::clone(group), self.transport.clone());
            self.tasks.spawn(async move {
                let is_back = || {
                    group.heartbeat.heard() > Some(heard)
                        || transport.last_heard(leader) > Some(alive)
                };
                tokio::select! {
                    () = group.closing.cancelled() => return,
                    () = sleep_until(due) => {}
                }
                if !is_back() {
                    tracing::debug!(group = %group.id, "the leader, node {leader}, does not respond");
                    succeed(Arc::clone(&group), leader, due + SILENCE_NOTICE, is_back).await;
                }
            });
        }
    }
}

/// Campaigns in this replica's time slots, beginning at `start`, until a new leader is elected or `gone` is back.
async fn succeed(
    group: Arc<ReplicaLiveness>,
    gone: NodeId,
    start: Instant,
    is_back: impl Fn() -> bool,
) {
    let (vote, voters) = {
        let metrics = group.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let voters: BTreeSet<NodeId> = metrics
            .membership_config
            .membership()
            .voter_ids()
            .map(|id| Member::of(id).node)
            .collect();
        (metrics.vote, voters)
    };
    group.heartbeat.retract();
    // A transfer request that names another replica only releases this replica's lease on the current leader.
    let released = TransferLeaderRequest::new(vote, vote.leader_id().voted_for, None);
    let releasing =
        group.raft.call(|raft| async move { raft.handle_transfer_leader(released).await });
    if releasing.await.is_err() {
        return;
    }
    let Some((turn, turns)) = turn(group.id, group.member.node, gone, &voters) else { return };
    let (mut round, mut pace, mut has_waited) = (start, TURN, false);
    for _ in 0..ROUNDS {
        let due = round + pace * turn;
        (round, pace) = (round + pace * turns, pace * 2);
        tokio::select! {
            () = group.closing.cancelled() => return,
            () = sleep_until(due) => {}
        }
        match group.role() {
            // This replica has voted for another candidate. Give that candidate until the next round.
            Role::Following { leader: None, .. } if !has_waited => {
                has_waited = true;
                continue;
            }
            Role::Following { leader: Some(leader), .. } if leader != gone => return,
            Role::Taking { .. } | Role::Leading { .. } => return,
            Role::Following { .. } | Role::Electing { .. } => {}
        }
        if is_back() || group.raft.elect(true).await.is_err() {
            return;
        }
    }
}

/// Returns this node's slot and the number of slots, or `None` if it is not a voter.
fn turn(
    group: GroupId,
    node: NodeId,
    gone: NodeId,
    voters: &BTreeSet<NodeId>,
) -> Option<(u32, u32)> {
    let living: Vec<NodeId> = voters.iter().copied().filter(|voter| *voter != gone).collect();
    let place = u64::try_from(living.iter().position(|voter| *voter == node)?).ok()?;
    let turns = u64::try_from(living.len()).ok()?;
    let turn = (place + group.get()) % turns;
    Some((u32::try_from(turn).ok()?, u32::try_from(turns).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turns(group: u64, gone: u64) -> Vec<Option<(u32, u32)>> {
        let voters = [1, 2, 3].map(NodeId).into();
        let nodes = [1, 2, 3].map(NodeId).into_iter();
        nodes.map(|node| turn(GroupId::new(group), node, NodeId(gone), &voters)).collect()
    }

    #[test]
    fn each_surviving_voter_gets_a_distinct_failover_rank() {
        assert_eq!(turns(0, 3), [Some((0, 2)), Some((1, 2)), None]);
    }

    #[test]
    fn failover_order_rotates_between_groups() {
        assert_eq!(turns(1, 3), [Some((1, 2)), Some((0, 2)), None]);
    }

    #[test]
    fn non_voter_has_no_failover_rank() {
        let voters = [1, 2].map(NodeId).into();
        assert_eq!(turn(GroupId::ZERO, NodeId(3), NodeId(1), &voters), None);
    }
}
