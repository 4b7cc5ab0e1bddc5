//! The state that a group's handles, proposals and supervisor share.

use super::announcer::LeadershipChangeLogger;
use super::append_lock::AppendLock;
use super::budget::ProposalBudget;
use super::divergence::Divergence;
use super::inbox::Inbox;
use super::loss::LostEntries;
use super::stall::PendingAppends;
use crate::adapter::differences::Differences;
use crate::adapter::generations::Generations;
use crate::adapter::handle::RaftHandle;
use crate::adapter::replica::Replica;
use crate::counters::RaftCounters;
use crate::fitness::UnfitNodes;
use crate::liveness::replica::ReplicaLiveness;
use crate::pacer::{Gathering, Pacer};
use crate::throttle::CatchUpRateLimiters;
use crate::transport::Transport;
use crate::{Member, NodeId, NotAppended, Role, Timing};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use storage::{GroupId, Log, Term};
use thread_safe::ThreadSafe;
use tokio::sync::{RwLock, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The health of a group on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupHealth {
    /// The group is running.
    Running,
    /// The group has stopped for the given reason. The process keeps running for its other groups.
    Broken(String),
}

/// Delays every other round of a node, for tests; see [`crate::Node::force_pacing`].
#[derive(Default)]
pub(crate) struct ForcedPacing {
    is_enabled: AtomicBool,
    was_delayed: AtomicBool,
}

impl ForcedPacing {
    pub(crate) fn enable(&self) {
        self.is_enabled.store(true, Ordering::Relaxed);
    }

    pub(super) fn delays_next(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed) && !self.was_delayed.fetch_not(Ordering::Relaxed)
    }
}

/// The state shared by all handles to a group.
#[derive(ThreadSafe)]
pub(crate) struct Inner {
    pub(crate) id: GroupId,
    pub(crate) name: String,
    pub(crate) node: NodeId,
    /// The identity of this replica in the group.
    pub(crate) member: Member,
    pub(crate) timing: Timing,
    pub(crate) log: Log,
    pub(crate) transport: Transport,
    pub(crate) generations: Arc<Generations>,
    pub(crate) raft: RaftHandle,
    pub(crate) replica: Arc<Replica>,
    pub(crate) role: watch::Sender<Role>,
    pub(crate) failure: Mutex<Option<String>>,
    /// The budget of in-flight proposal bytes, shared by all groups.
    pub(crate) proposal_budget: ProposalBudget,
    pub(crate) inbox: parking_lot::Mutex<Inbox>,
    /// Locked only while `inbox` is locked.
    pub(crate) gathering: parking_lot::Mutex<Gathering>,
    pub(crate) pacer: Arc<Pacer<Weak<Inner>>>,
    pub(crate) forced_pacing: Arc<ForcedPacing>,
    pub(crate) append_lock: AppendLock,
    /// Held exclusively to hold back the entries that take no offsets.
    pub(crate) command_lock: RwLock<()>,
    pub(crate) liveness: Arc<ReplicaLiveness>,
    pub(crate) loss: LostEntries,
    pub(crate) divergence: Divergence,
    pub(crate) pending_appends: PendingAppends,
    pub(crate) unfit: Arc<UnfitNodes>,
    pub(crate) counters: Arc<RaftCounters>,
    /// When this replica last became the leader. It is written before the role.
    pub(crate) elected_at: parking_lot::Mutex<Instant>,
    pub(crate) leadership_logger: Arc<LeadershipChangeLogger>,
    pub(crate) rate_limiters: Arc<CatchUpRateLimiters>,
    /// The node's task tracker; the node waits for these tasks when it shuts down.
    pub(crate) tasks: TaskTracker,
    pub(crate) closing: CancellationToken,
}

impl Inner {
    pub(crate) fn health(&self) -> GroupHealth {
        match self.failure.lock().expect("nothing panics under this lock").clone() {
            Some(reason) => GroupHealth::Broken(reason),
            None => GroupHealth::Running,
        }
    }

    /// Returns the voters and learners of the newest membership in the log.
    pub(super) fn members(&self) -> Vec<Member> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let nodes = metrics.membership_config.membership().nodes();
        nodes.map(|(id, _)| Member::from_raft_id(*id)).collect()
    }

    /// Returns the known differences between the current members.
    pub(super) fn differences(&self) -> Differences {
        let mut differences = self.replica.differences.borrow().clone();
        if !differences.is_empty() {
            let members = self.members();
            differences.retain_members(|member| members.contains(member));
        }
        differences
    }

    /// Returns whether this replica is leader and its lease (`Timing::lease`) is valid. A newer
    /// leader may still exist.
    pub(crate) fn has_lease(&self) -> bool {
        self.liveness.is_quorum_acked_within(self.timing.lease())
    }

    /// Waits until a heartbeat round renews the lease. Returns whether that happened before
    /// `deadline`.
    pub(crate) async fn wait_for_lease(&self, deadline: Instant) -> bool {
        let mut metrics = self.raft.metrics();
        while !self.has_lease() {
            if !matches!(timeout_at(deadline, metrics.changed()).await, Ok(Ok(()))) {
                return self.has_lease();
            }
        }
        true
    }

    /// Returns whether openraft's own lease, which is longer, allows writes.
    pub(super) fn is_writable(&self) -> bool {
        self.liveness.is_quorum_acked_within(self.timing.election_max)
    }

    /// Waits until the core accepts writes, no longer leads in `term`, or has stopped.
    pub(super) async fn wait_until_writable_or_deposed(&self, term: Term) {
        let mut metrics = self.raft.metrics();
        loop {
            let is_leading = {
                let metrics = metrics.borrow_and_update();
                metrics.state == ServerState::Leader && metrics.current_term == term.get()
            };
            if !is_leading || self.is_writable() || metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// Rejects the proposals that wait in the inbox, because this replica no longer leads.
    pub(super) fn close_inbox(&self, reason: NotAppended) {
        let rejected = {
            let mut inbox = self.inbox.lock();
            let term = inbox.term();
            inbox.close(term, reason)
        };
        rejected.report();
    }

    /// Records why the group stopped. Only the first reason is kept.
    pub(crate) fn stop(&self, reason: &str) {
        self.failure
            .lock()
            .expect("nothing panics under this lock")
            .get_or_insert_with(|| reason.to_owned());
    }

    /// Returns the reason why the core no longer accepts proposals.
    pub(crate) fn stop_reason(&self) -> NotAppended {
        match self.health() {
            GroupHealth::Broken(reason) => NotAppended::Broken(reason),
            GroupHealth::Running if self.closing.is_cancelled() => NotAppended::ShuttingDown,
            GroupHealth::Running => NotAppended::Broken("its Raft core has stopped".into()),
        }
    }
}
