//! Fast failover: when a leader's process exits or stops responding, its groups do not wait for
//! openraft's election timeout.
//!
//! | the leader's node | its groups fail over |
//! |---|---|
//! | closed its connections, and its port refuses new ones | immediately |
//! | has sent nothing, not even a transport heartbeat, and the group has had no leader contact | after `election_min` or longer: see `election_timeout` |
//! | is alive, and only its disk or this group hangs | after openraft's timeout, if heartbeats stop |
//!
//! The `election_timeout` module decides how much longer than `election_min` a leader may be
//! silent.
//!
//! Failure detection is only a hint and never weakens the voting rules. A follower that suspects
//! its leader releases its own lease on that leader (so that it would grant a vote) and starts a
//! pre-vote. Peers that still have contact with the leader reject it, as they would any other. A
//! false suspicion costs one message. If a leader hangs and then resumes, its own lease
//! ([`crate::Timing`]) has expired before any follower released its lease because of the silence.
//!
//! The followers of a group campaign one after another to avoid split votes. The order varies by
//! group, so the leaderships of a failed node spread over the remaining nodes.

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

/// The delay between the campaigns of two followers: enough for a pre-vote and a vote persisted on
/// both disks. It doubles each round, because a busy machine may need longer.
const SLOT_DURATION: Duration = Duration::from_millis(100);
/// The delay before the first campaign, so that the other followers have also detected the failure
/// and will grant their votes.
const DETECTION_GRACE: Duration = Duration::from_millis(50);
/// The delay before the first campaign after a leader went silent, which each follower detects with
/// its own timer.
const SILENCE_GRACE: Duration = Duration::from_millis(20);
/// The number of times each follower campaigns before falling back to the election timeout.
const ROUNDS: u32 = 6;

/// Starts a failover for the groups led by any peer whose process exits.
pub(crate) async fn watch_peer_exits(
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
            Ok(PeerEvent::Down(failed)) => {
                for group in groups().into_iter().filter(|group| group.leader() == Some(failed)) {
                    tasks.spawn(fail_over(group, failed, Instant::now() + DETECTION_GRACE, || {
                        false
                    }));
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

    /// Schedules a failover if both the group's leader and its node will have been silent for
    /// `timeout` by the next round.
    pub(crate) fn check(
        &self,
        group: &Arc<ReplicaLiveness>,
        timeout: Duration,
        next_round: Instant,
    ) {
        let Role::Following { leader: Some(leader), .. } = group.role() else { return };
        let heartbeat = &group.heartbeat;
        let Some(group_contact) =
            heartbeat.last_contact().filter(|group_contact| *group_contact + timeout <= next_round)
        else {
            return;
        };
        let Some(node_contact) = self.transport.last_contact(leader) else { return };
        let since = group_contact.max(node_contact);
        let deadline = since + timeout;
        if deadline <= next_round && heartbeat.mark_suspected(since) {
            let group = Arc::clone(group);
            let transport = self.transport.clone();
            self.tasks.spawn(async move {
                let is_back = || {
                    group.heartbeat.last_contact() > Some(group_contact)
                        || transport.last_contact(leader) > Some(node_contact)
                };
                tokio::select! {
                    () = group.closing.cancelled() => return,
                    () = sleep_until(deadline) => {}
                }
                if !is_back() {
                    tracing::debug!(group = %group.id, "the leader, node {leader}, does not respond");
                    fail_over(Arc::clone(&group), leader, deadline + SILENCE_GRACE, is_back).await;
                }
            });
        }
    }
}

/// Campaigns in this replica's time slots, beginning at `start`, until a new leader is elected or
/// `failed` is back.
async fn fail_over(
    group: Arc<ReplicaLiveness>,
    failed: NodeId,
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
            .map(|id| Member::from_raft_id(id).node)
            .collect();
        (metrics.vote, voters)
    };
    group.heartbeat.retract();
    // A transfer request that names another replica only releases this replica's lease on the
    // current leader.
    let request = TransferLeaderRequest::new(vote, vote.leader_id().voted_for, None);
    let release = group.raft.call(|raft| async move { raft.handle_transfer_leader(request).await });
    if release.await.is_err() {
        return;
    }
    let Some((slot, slots)) = campaign_slot(group.id, group.member.node, failed, &voters) else {
        return;
    };
    let mut round_start = start;
    let mut spacing = SLOT_DURATION;
    let mut has_waited = false;
    for _ in 0..ROUNDS {
        let due = round_start + spacing * slot;
        round_start += spacing * slots;
        spacing *= 2;
        tokio::select! {
            () = group.closing.cancelled() => return,
            () = sleep_until(due) => {}
        }
        match group.role() {
            // This replica has voted for another candidate. Give that candidate until the next
            // round.
            Role::Following { leader: None, .. } if !has_waited => {
                has_waited = true;
                continue;
            }
            Role::Following { leader: Some(leader), .. } if leader != failed => return,
            Role::Taking { .. } | Role::Leading { .. } => return,
            Role::Following { .. } | Role::Electing { .. } => {}
        }
        if is_back()
            || !group.replica.election_standing().campaigns()
            || group.raft.elect(true).await.is_err()
        {
            return;
        }
    }
}

/// Returns this node's slot and the number of slots, or `None` if it is not a voter.
fn campaign_slot(
    group: GroupId,
    node: NodeId,
    failed: NodeId,
    voters: &BTreeSet<NodeId>,
) -> Option<(u32, u32)> {
    let survivors: Vec<NodeId> = voters.iter().copied().filter(|voter| *voter != failed).collect();
    let position = u64::try_from(survivors.iter().position(|voter| *voter == node)?).ok()?;
    let slots = u64::try_from(survivors.len()).ok()?;
    let slot = (position + group.get()) % slots;
    Some((u32::try_from(slot).ok()?, u32::try_from(slots).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(group: u64, failed: u64) -> Vec<Option<(u32, u32)>> {
        let voters = [1, 2, 3].map(NodeId).into();
        let nodes = [1, 2, 3].map(NodeId).into_iter();
        nodes
            .map(|node| campaign_slot(GroupId::new(group), node, NodeId(failed), &voters))
            .collect()
    }

    #[test]
    fn each_surviving_voter_gets_a_distinct_failover_rank() {
        assert_eq!(slots(0, 3), [Some((0, 2)), Some((1, 2)), None]);
    }

    #[test]
    fn failover_order_rotates_between_groups() {
        assert_eq!(slots(1, 3), [Some((1, 2)), Some((0, 2)), None]);
    }

    #[test]
    fn non_voter_has_no_failover_rank() {
        let voters = [1, 2].map(NodeId).into();
        assert_eq!(campaign_slot(GroupId::ZERO, NodeId(3), NodeId(1), &voters), None);
    }
}
