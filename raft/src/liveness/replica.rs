//! The part of a replica that heartbeats, quiescence and failover work with.

use super::heartbeat::Heartbeat;
use super::quiescence::{Follower, IDLE_AFTER, Quiescence};
use crate::adapter::handle::RaftHandle;
use crate::adapter::replica::Replica;
use crate::counters::RaftCounters;
use crate::{Member, NodeId, Role, Timing};
use futures::future::FutureExt;
use openraft::async_runtime::WatchReceiver;
use openraft::{Instant as _, ServerState};
use std::sync::Arc;
use std::time::Duration;
use storage::{GroupId, Position};
use tokio::sync::watch;
use tokio::task::coop;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The liveness state of one replica, with the handles that are needed to act on it.
pub(crate) struct ReplicaLiveness {
    pub(crate) id: GroupId,
    /// The identity of this replica in the group.
    pub(crate) member: Member,
    /// Whether this node is the group's preferred leader.
    pub(crate) is_preferred: bool,
    pub(crate) timing: Timing,
    pub(crate) raft: RaftHandle,
    pub(crate) replica: Arc<Replica>,
    /// The replica's role, as published by the group's supervisor.
    pub(crate) role: watch::Receiver<Role>,
    pub(crate) heartbeat: Heartbeat,
    pub(crate) quiescence: Quiescence,
    pub(crate) counters: Arc<RaftCounters>,
    /// Cancelled when the group closes.
    pub(crate) closing: CancellationToken,
}

impl ReplicaLiveness {
    pub(super) fn role(&self) -> Role {
        *self.role.borrow()
    }

    /// Returns the leader, if known. It may be this node.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        match self.role() {
            Role::Following { leader, .. } => leader,
            Role::Electing { .. } => None,
            Role::Taking { .. } | Role::Leading { .. } => Some(self.member.node),
        }
    }

    /// Returns whether this replica is leader and a quorum responded to its core within `window`.
    pub(crate) fn is_quorum_acked_within(&self, window: Duration) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_sole_voter = || metrics.membership_config.voter_ids().eq([self.member.raft_id()]);
        metrics.state == ServerState::Leader
            && (metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < window)
                || is_sole_voter())
    }

    /// Returns the latest time at which this leader sent a request that every follower has
    /// acknowledged.
    pub(super) fn all_acked_at(&self) -> Option<Instant> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let followers =
            metrics.heartbeat.iter().flatten().filter(|(id, _)| **id != self.member.raft_id());
        let oldest = followers.map(|(_, sent_at)| *sent_at).min()??;
        Instant::now().checked_sub(oldest.elapsed())
    }

    /// Triggers a heartbeat round on the core without waiting. If the core's queue is full, the
    /// round is dropped and counted.
    ///
    /// The send bypasses tokio's cooperative budget. Under that budget, only the first 128 sends in
    /// one poll of a task succeed, and the heartbeats of all later groups would be lost.
    pub(crate) fn send_heartbeat(&self) {
        let trigger = self.raft.call(|raft| async move { raft.trigger().heartbeat().await });
        match coop::unconstrained(trigger).now_or_never() {
            Some(Ok(())) => self.counters.heartbeats.increment(),
            Some(Err(_stopped)) => {}
            None => self.counters.heartbeats_dropped.increment(),
        }
    }

    /// Marks a leader's group as active. If it was quiescent, heartbeats resume immediately.
    pub(crate) fn wake(&self) {
        if self.quiescence.mark_active() {
            self.send_heartbeat();
        }
    }

    /// Returns whether recent claims show that the group has a leader. If so, this replica must
    /// reject vote requests (Raft thesis, section 4.2.3). Its core would grant them, because it has
    /// not seen a recent heartbeat.
    pub(crate) fn vouches_for_leader(&self) -> bool {
        let window = self.timing.election_max;
        match self.role() {
            Role::Leading { .. } => self.quiescence.is_confirmed_within(window),
            Role::Following { .. } => self.heartbeat.has_confirmed_within(window),
            Role::Electing { .. } | Role::Taking { .. } => false,
        }
    }

    /// Returns the last entry and the followers if this leader has no outstanding work. A leader
    /// whose core hangs gets no heartbeat responses, so it stays awake and the group fails over.
    pub(super) fn idle_state(&self) -> Option<(Position, Vec<Follower>)> {
        let last = self.replica.log.state().last?;
        let is_done = self.role() == Role::Leading { term: last.term }
            && self.replica.watermark.borrow().applied == Some(last.index)
            && self.is_quorum_acked_within(self.timing.election_max.min(IDLE_AFTER));
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let members = metrics.membership_config.membership();
        let local = self.member.raft_id();
        let [voters] = members.get_joint_config().as_slice() else { return None };
        let follower = |id: u64| Follower::new(Member::from_raft_id(id), voters.contains(&id));
        let followers = members.nodes().map(|(id, _)| *id).filter(|id| *id != local).map(follower);
        (is_done && voters.contains(&local)).then(|| (last, followers.collect()))
    }
}
