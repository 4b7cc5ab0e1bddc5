//! When the process of a leader is gone, or says nothing any more, its groups need not wait for openraft's timeout.
//!
//! | the leader's node | its groups are succeeded |
//! |---|---|
//! | closed its connections, and its port refuses new ones | at once |
//! | has sent nothing, not even a sign of life, and the group has not heard its leader | after `election_min`, or more: see `patience` |
//! | lives, and only its disk or this group hangs | by openraft's timeout, if heartbeats do not come |
//!
//! A hint, nothing more: it never weakens a vote. A follower that hears that its leader is
//! gone gives up its own lease on that leader (so that it would grant a vote) and stands with a
//! pre-vote; peers that still hear the leader refuse, as they refuse anyone. A wrong hint costs a
//! message. A leader that hangs and comes back finds its own lease over ([`crate::Timing`]) before any follower has
//! given up its lease because of the silence.
//!
//! The followers of a group take turns, so that they do not split the vote, and each group begins with
//! another one, so that the leaderships of a dead node spread over the living.

use crate::group::Inner;
use crate::transport::{PeerEvent, Transport};
use crate::{Group, Member, NodeId, Role};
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

/// Between two followers that stand: a pre-vote, and a vote on both disks. Each round gives twice as much, since a busy machine may need it.
const TURN: Duration = Duration::from_millis(100);
/// Before the first stands: until its peers have noticed too, and would grant.
const NOTICE: Duration = Duration::from_millis(50);
/// The same after a silence, which all notice by their own clocks.
const SILENCE_NOTICE: Duration = Duration::from_millis(20);
/// How often each follower stands before it leaves it to the election timeout.
const ROUNDS: u32 = 6;

/// Listens for peers whose process is gone.
pub(crate) async fn watch(
    mut events: Receiver<PeerEvent>,
    groups: impl Fn() -> Vec<Group>,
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
                    tasks.spawn(succeed(group.inner, gone, Instant::now() + NOTICE, || false));
                }
            }
            Ok(PeerEvent::Up(_)) | Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

/// Looks for leaders whose nodes say nothing any more.
pub(crate) struct Silences {
    transport: Transport,
    tasks: TaskTracker,
}

impl Silences {
    pub(crate) fn new(transport: Transport, tasks: TaskTracker) -> Self {
        Self { transport, tasks }
    }

    /// Prepares to succeed the leader of a group if it and its node will have been silent for `silence` by the next round.
    pub(crate) fn look(&self, group: &Group, silence: Duration, next_round: Instant) {
        let Role::Following { leader: Some(leader), .. } = group.role() else { return };
        let heartbeat = &group.inner.heartbeat;
        let Some(heard) = heartbeat.heard().filter(|heard| *heard + silence <= next_round) else {
            return;
        };
        let Some(alive) = self.transport.last_heard(leader) else { return };
        let since = heard.max(alive);
        let due = since + silence;
        if due <= next_round && heartbeat.doubt(since) {
            let (group, transport) = (Arc::clone(&group.inner), self.transport.clone());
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
                    tracing::debug!(group = %group.id, "node {leader}, its leader, is silent");
                    succeed(Arc::clone(&group), leader, due + SILENCE_NOTICE, is_back).await;
                }
            });
        }
    }
}

/// Stands for election when it is our turn, from `start` on, until somebody leads or `gone` is back.
async fn succeed(group: Arc<Inner>, gone: NodeId, start: Instant, is_back: impl Fn() -> bool) {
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
    // Said to be for somebody else, it only ends our lease on this leader of this term.
    let released = TransferLeaderRequest::new(vote, vote.leader_id().voted_for, None);
    let releasing =
        group.raft.call(|raft| async move { raft.handle_transfer_leader(released).await });
    if releasing.await.is_err() {
        return;
    }
    let Some((turn, turns)) = turn(group.id, group.node, gone, &voters) else { return };
    let (mut round, mut pace, mut has_waited) = (start, TURN, false);
    for _ in 0..ROUNDS {
        let due = round + pace * turn;
        (round, pace) = (round + pace * turns, pace * 2);
        tokio::select! {
            () = group.closing.cancelled() => return,
            () = sleep_until(due) => {}
        }
        let role = *group.role.borrow();
        match role {
            // It has given its vote: who got it has time until the next round.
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

/// Which turn is ours, of how many; none if we do not vote.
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
    fn every_living_voter_has_a_turn_of_its_own() {
        assert_eq!(turns(0, 3), [Some((0, 2)), Some((1, 2)), None]);
    }

    #[test]
    fn the_next_group_begins_with_another_voter() {
        assert_eq!(turns(1, 3), [Some((1, 2)), Some((0, 2)), None]);
    }

    #[test]
    fn who_does_not_vote_has_no_turn() {
        let voters = [1, 2].map(NodeId).into();
        assert_eq!(turn(GroupId::ZERO, NodeId(3), NodeId(1), &voters), None);
    }
}
