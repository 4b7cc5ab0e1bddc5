//! A handle on one Raft group of this node.

use crate::adapter::handle::RaftHandle;
use crate::adapter::log_store::blocking;
use crate::adapter::replica::Replica;
use crate::announcer::Announcer;
use crate::heartbeat::{Heartbeat, beat, wake};
use crate::loss::Loss;
use crate::merge::Merger;
use crate::pace::CatchUpPaces;
use crate::proposal::{
    Ordered, Payload, Proposal, ProposalBudget, ProposalProgress, leading_term, propose,
    propose_sequence,
};
use crate::quiescence::Quiescence;
use crate::tally::Tally;
use crate::{Member, NodeId, NotAppended, Outcome, ReadRefused, Role, Timing, Watermark};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{Instant as _, ReadPolicy, ServerState};
use protocol::batch::RecordBatch;
use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use storage::{Fault, FlushPolicy, GroupId, Header, Index, Log, Offset, Roll, Term, planted};
use tokio::sync::{RwLock, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Entries that a follower in sync may lack.
const IN_SYNC_LAG_ENTRIES_MAX: u64 = 4096;
/// Payload bytes that a follower in sync may lack: a few full AppendEntries.
const IN_SYNC_LAG_BYTES_MAX: u64 = 4 << 20;
/// How long a read waits for a majority to confirm a leader whose lease is over, before it looks elsewhere.
const LEASE_PATIENCE: Duration = Duration::from_millis(200);

/// How a group is opened on a node.
#[expect(clippy::struct_excessive_bools, reason = "two facts, independent of each other")]
#[derive(Debug, Clone)]
pub struct GroupSpec {
    /// The id of the Raft group.
    pub id: GroupId,
    /// What it is called in log lines.
    pub name: String,
    /// Which of the group's replicas on this node this one is, see [`Member`].
    pub incarnation: u32,
    /// Whether it goes on alone, with what it has: the majority of its group is gone for good (see [`crate::take_over`]).
    pub takes_over: bool,
    /// The voters of a new group; the first is the preferred leader, and stands for election first.
    /// Ignored once the group has a membership in its log. Empty: wait to be added by its leader.
    pub voters: Vec<NodeId>,
    /// Whether all nodes know these voters from one log. Then each writes the first membership by itself, and the group gets a leader
    /// though the preferred one may die at once. Nodes that have them from their own settings may differ: there one writes it for all.
    pub voters_are_common: bool,
    /// When its log is flushed.
    pub flush: FlushPolicy,
    /// When its log begins a segment.
    pub roll: Roll,
}

/// How far a follower is, as its leader sees it.
#[expect(clippy::struct_excessive_bools, reason = "two facts, independent of each other")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// The replica whose progress this is.
    pub member: Member,
    /// Whether it votes.
    pub voter: bool,
    /// The last entry it is known to hold.
    pub matching: Option<Index>,
    /// Whether it answered its leader within `Timing::election_max`.
    pub alive: bool,
    /// Whether it is alive and holds everything that is committed, but for what came in the last seconds and
    /// is at most 4 MiB.
    pub in_sync: bool,
}

/// Whether a group works on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupHealth {
    /// The group runs.
    Running,
    /// It stopped: the text says why. The process lives on for its other groups.
    Broken(String),
}

/// The handle; clones are the same group.
#[derive(Clone)]
pub struct Group {
    pub(crate) inner: Arc<Inner>,
}

/// What all handles of a group share.
pub(crate) struct Inner {
    pub(crate) id: GroupId,
    pub(crate) name: String,
    /// Whether this node is its preferred leader.
    pub(crate) is_preferred: bool,
    pub(crate) node: NodeId,
    /// The name of this replica in the group.
    pub(crate) member: Member,
    pub(crate) timing: Timing,
    pub(crate) log: Log,
    pub(crate) raft: RaftHandle,
    pub(crate) replica: Arc<Replica>,
    pub(crate) role: watch::Sender<Role>,
    pub(crate) broken: Mutex<Option<String>>,
    /// Bytes in flight, of all groups.
    pub(crate) room: ProposalBudget,
    /// Who may append data: many, or one that knows the end.
    pub(crate) turns: Arc<RwLock<()>>,
    pub(crate) merger: Merger,
    pub(crate) heartbeat: Heartbeat,
    pub(crate) quiescence: Quiescence,
    pub(crate) loss: Loss,
    pub(crate) tally: Arc<Tally>,
    pub(crate) announcer: Arc<Announcer>,
    pub(crate) paces: Arc<CatchUpPaces>,
    /// Those of the node, which waits for them when it closes.
    pub(crate) tasks: TaskTracker,
    pub(crate) closing: CancellationToken,
}

impl Inner {
    pub(crate) fn health(&self) -> GroupHealth {
        match self.broken.lock().expect("nobody panics with it").clone() {
            Some(why) => GroupHealth::Broken(why),
            None => GroupHealth::Running,
        }
    }

    /// Whether this replica leads and a majority answered its core within that time.
    pub(crate) fn is_followed_within(&self, time: Duration) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = || metrics.membership_config.voter_ids().eq([self.member.raft_id()]);
        metrics.state == ServerState::Leader
            && (metrics.last_quorum_acked.is_some_and(|at| at.elapsed() < time) || is_alone())
    }

    /// Whether this replica leads and its lease is running (`Timing::lease`). A successor may exist all the same.
    pub(crate) fn has_lease(&self) -> bool {
        self.is_followed_within(self.timing.lease())
    }

    /// Waits for the lease that a round of heartbeats brings; returns whether it came in time.
    pub(crate) async fn gets_lease(&self, until: Instant) -> bool {
        let mut metrics = self.raft.metrics();
        while !self.has_lease() {
            if !matches!(timeout_at(until, metrics.changed()).await, Ok(Ok(()))) {
                return self.has_lease();
            }
        }
        true
    }

    /// Notes why it does not work any more; the first reason stays.
    pub(crate) fn stop(&self, why: &str) {
        self.broken.lock().expect("nobody panics with it").get_or_insert_with(|| why.to_owned());
    }

    /// Why its core takes nothing any more.
    pub(crate) fn stopped(&self) -> NotAppended {
        match self.health() {
            GroupHealth::Broken(why) => NotAppended::Broken(why),
            GroupHealth::Running if self.closing.is_cancelled() => NotAppended::ShuttingDown,
            GroupHealth::Running => NotAppended::Broken("its core has stopped".into()),
        }
    }
}

impl Group {
    /// The id of the group.
    pub fn id(&self) -> GroupId {
        self.inner.id
    }

    /// What it is called in log lines.
    pub fn name(&self) -> &str {
        &self.inner.name
    }

    /// The replica's role now.
    pub fn role(&self) -> Role {
        *self.inner.role.borrow()
    }

    /// The replica's role as it changes.
    pub fn watch_role(&self) -> watch::Receiver<Role> {
        self.inner.role.subscribe()
    }

    /// Who leads, if known (this node included).
    pub fn leader(&self) -> Option<NodeId> {
        match self.role() {
            Role::Following { leader, .. } => leader,
            Role::Electing { .. } => None,
            Role::Taking { .. } | Role::Leading { .. } => Some(self.inner.node),
        }
    }

    /// Who leads and was heard of lately: a leader by a majority, this follower by its leader. Unlike
    /// [`Group::leader`] it is nobody as soon as the group cannot commit, as far as this replica can tell.
    pub fn live_leader(&self) -> Option<NodeId> {
        match self.role() {
            Role::Leading { .. } => self.has_quorum().then_some(self.inner.node),
            Role::Following { leader, .. } => {
                leader.filter(|_| self.inner.heartbeat.heard_within(self.inner.timing.election_max))
            }
            Role::Electing { .. } | Role::Taking { .. } => None,
        }
    }

    /// When this follower heard its leader last.
    pub fn last_heard(&self) -> Option<Instant> {
        self.inner.heartbeat.heard()
    }

    /// Whether a majority answered this leader within `Timing::election_max`, so that it can commit.
    pub fn has_quorum(&self) -> bool {
        let lately = self.inner.timing.election_max;
        let leads = matches!(self.role(), Role::Leading { .. });
        (leads && self.inner.quiescence.is_confirmed_within(lately))
            || self.inner.is_followed_within(lately)
    }

    /// Whether this replica leads a group that is idle, and sends no heartbeats of its own.
    pub fn is_quiescent(&self) -> bool {
        self.inner.quiescence.is_on()
    }

    /// Whether this leader has its lease, or is quiescent and has a quorum. Asking does not count as a use of the group.
    pub fn is_unchallenged(&self) -> bool {
        self.inner.has_lease() || (self.is_quiescent() && self.has_quorum())
    }

    /// Confirms, where the lease is over (`Timing::lease`), that a majority still follows this leader. One that was cut off from the
    /// others is refused after `LEASE_PATIENCE`, so that it does not go on to serve what is out of date.
    pub async fn renew_lease(&self, deadline: Instant) -> Result<(), ReadRefused> {
        let group = &*self.inner;
        group.quiescence.end();
        if group.has_lease() || planted!(ServeDeposed) {
            return Ok(());
        }
        // Nothing speaks against a leader that has just woken up, and a thousand may do so at once.
        let lately = group.timing.election_max;
        let has_woken = group.quiescence.is_confirmed_within(lately);
        let patience = if has_woken { lately } else { LEASE_PATIENCE };
        beat(group);
        if group.gets_lease(deadline.min(Instant::now() + patience)).await {
            Ok(())
        } else {
            Err(ReadRefused::NotLeader { leader: None })
        }
    }

    /// What this replica's log had lost when it was opened, until it has it again.
    pub fn loss(&self) -> Option<String> {
        self.inner.loss.told()
    }

    /// The follower that last came back without entries that it had acknowledged to this leader, and the last of them.
    pub fn setback(&self) -> Option<(NodeId, Index)> {
        self.inner.replica.followers.setback()
    }

    /// The watermark now.
    pub fn watermark(&self) -> Watermark {
        let watermark = *self.inner.replica.watermark.borrow();
        if planted!(ServeUncommitted) {
            let high_watermark = self.inner.log.state().next_offset;
            return Watermark { high_watermark, ..watermark };
        }
        watermark
    }

    /// The watermark as it moves.
    pub fn watch_watermark(&self) -> watch::Receiver<Watermark> {
        self.inner.replica.watermark.subscribe()
    }

    /// Whether it works.
    pub fn health(&self) -> GroupHealth {
        self.inner.health()
    }

    /// What sort of trouble stopped it, if it has stopped over its log.
    pub fn fault(&self) -> Option<Fault> {
        self.inner.log.fault().filter(|_| self.health() != GroupHealth::Running)
    }

    /// Whether the other voters are a majority that is in sync, as this leader sees them.
    pub(crate) fn is_dispensable(&self) -> bool {
        let Some(followers) = self.replicas() else { return false };
        let voters = followers.iter().filter(|follower| follower.voter).count() + 1;
        let in_sync = followers.iter().filter(|f| f.voter && f.in_sync).count();
        in_sync > voters / 2
    }

    /// Voters and learners as of the newest membership in the log.
    pub fn members(&self) -> (Vec<NodeId>, Vec<NodeId>) {
        let metrics = self.inner.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let node = |id| Member::of(id).node;
        let voters = membership.voter_ids().map(node).collect();
        (voters, membership.learner_ids().map(node).collect())
    }

    /// The group's log, for reads of committed records and sizes.
    pub fn log(&self) -> &Log {
        &self.inner.log
    }

    /// Proposes; answers by `deadline` at the latest. Dropping the future does not withdraw it.
    pub async fn propose(&self, proposal: Proposal, deadline: Instant) -> Outcome {
        self.propose_followed(proposal, None, deadline, &ProposalProgress::default()).await
    }

    /// The same for one that keeps an order with others. The observer follows it to its end, whether or
    /// not this future is still there.
    pub async fn propose_ordered(
        &self,
        proposal: Proposal,
        ordered: Ordered,
        deadline: Instant,
    ) -> Outcome {
        let progress = ProposalProgress::default();
        self.propose_followed(proposal, Some(ordered), deadline, &progress).await
    }

    /// The same for either kind; `progress` has at any time how far the proposal has come.
    pub async fn propose_followed(
        &self,
        proposal: Proposal,
        ordered: Option<Ordered>,
        deadline: Instant,
        progress: &ProposalProgress,
    ) -> Outcome {
        propose(&self.inner, proposal, ordered, deadline, progress).await
    }

    /// Appends batches one after the other, the first at exactly the offset `begin`; nothing comes between them. Answers
    /// once all are committed, or with what became of one that is not: those before it may be appended.
    ///
    /// # Panics
    /// Without batches.
    pub async fn propose_sequence(
        &self,
        batches: Vec<RecordBatch>,
        begin: Offset,
        deadline: Instant,
    ) -> Outcome {
        assert!(!batches.is_empty(), "a sequence has a batch");
        propose_sequence(&self.inner, batches, begin, deadline).await
    }

    /// The term this replica leads, ready to serve: everything that was committed before it is applied.
    /// Waits while it is taking leadership.
    pub async fn leading(&self, deadline: Instant) -> Result<Term, NotAppended> {
        leading_term(&self.inner, deadline).await
    }

    /// Proposes that the log start at `offset`; every replica then purges whole segments below it.
    pub async fn trim(&self, offset: Offset, deadline: Instant) -> Outcome {
        self.propose(Proposal::by_quorum(Payload::Trim(offset)), deadline).await
    }

    /// Confirms that this replica leads now and has applied everything committed before the call
    /// (Raft §6.4, ReadIndex): the watermark then is linearizable.
    pub async fn linearize(&self, deadline: Instant) -> Result<Watermark, ReadRefused> {
        if let GroupHealth::Broken(why) = self.health() {
            return Err(ReadRefused::Broken(why));
        }
        let leads = matches!(self.role(), Role::Leading { .. });
        if leads && (planted!(NoReadIndex) || planted!(ServeDeposed)) {
            return Ok(self.watermark());
        }
        self.inner.quiescence.end();
        let handle = &self.inner.raft;
        let confirmed = handle
            .call(|raft| async move { raft.ensure_linearizable(ReadPolicy::ReadIndex).await });
        match timeout_at(deadline, confirmed).await {
            Ok(Ok(_read_log_id)) => Ok(self.watermark()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                let leader = forward.leader_id.map(|id| Member::of(id).node);
                Err(ReadRefused::NotLeader { leader })
            }
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => {
                Err(ReadRefused::TimedOut)
            }
            Ok(Err(RaftError::Fatal(fatal))) => Err(ReadRefused::Broken(fatal.to_string())),
            Err(_elapsed) => Err(ReadRefused::TimedOut),
        }
    }

    /// Committed record batches from the one that holds `from` on, at least one if there is one
    /// below the high watermark, then until `bytes_max`. Below the log start there is nothing.
    pub async fn read(&self, from: Offset, bytes_max: usize) -> io::Result<Vec<RecordBatch>> {
        let watermark = self.watermark();
        if from < watermark.log_start || from >= watermark.high_watermark {
            return Ok(Vec::new());
        }
        let log = self.inner.log.clone();
        let is_cached = log.is_offset_cached(from);
        let read = move || log.read(from, watermark.high_watermark, bytes_max);
        let payloads = if is_cached { read()? } else { blocking(read).await? };
        let stored = |payload| RecordBatch::stored(payload).map_err(io::Error::other);
        payloads.into_iter().map(stored).collect()
    }

    /// The header of the first committed data entry that ends after `from` and whose max timestamp is
    /// at least `timestamp`.
    pub async fn find_timestamp(&self, timestamp: i64, from: Offset) -> io::Result<Option<Header>> {
        let watermark = self.watermark();
        let log = self.inner.log.clone();
        let found = blocking(move || log.find_timestamp(timestamp, from)).await?;
        Ok(found.filter(|header| header.next_offset() <= watermark.high_watermark))
    }

    /// Hands leadership to a follower that has everything; returns once it was asked.
    /// `TimedOut` if that follower is not in sync: nothing was done.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), ReadRefused> {
        let Some(replicas) = self.replicas() else {
            return Err(ReadRefused::NotLeader { leader: self.leader() });
        };
        let can = |replica: &&ReplicaProgress| {
            replica.member.node == to && replica.voter && replica.in_sync
        };
        let Some(successor) = replicas.iter().find(can) else {
            return Err(ReadRefused::TimedOut);
        };
        self.inner.quiescence.forbid_in(self.role().term());
        wake(&self.inner);
        let to = successor.member.raft_id();
        let asking =
            self.inner.raft.call(|raft| async move { raft.trigger().transfer_leader(to).await });
        asking.await.map_err(|fatal| ReadRefused::Broken(fatal.to_string()))
    }

    /// The followers, as this leader sees them; `None` if this replica does not lead.
    pub fn replicas(&self) -> Option<Vec<ReplicaProgress>> {
        let confirming = self.inner.quiescence.confirming(self.inner.timing.election_max);
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref()?;
        let committed = metrics.local_committed.map_or(0, |committed| committed.index);
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let lately = self.inner.timing.election_max;
        let heard = |node: &u64| {
            let at = metrics.heartbeat.as_ref().and_then(|all| all.get(node));
            at.and_then(Option::as_ref).is_some_and(|at| at.elapsed() < lately)
        };
        let followers = replication.iter().filter(|(id, _)| **id != self.inner.member.raft_id());
        Some(
            followers
                .map(|(node, matching)| {
                    let matching = matching.map(|matching| Index::new(matching.index));
                    let alive = heard(node) || confirming.contains(&Member::of(*node));
                    let committed = Index::new(committed);
                    ReplicaProgress {
                        member: Member::of(*node),
                        voter: voters.contains(node),
                        matching,
                        alive,
                        in_sync: alive && matching.is_some_and(|has| self.is_close(has, committed)),
                    }
                })
                .collect(),
        )
    }

    /// Whether a follower that has the log up to `matching` has all that is committed but for a little.
    fn is_close(&self, matching: Index, committed: Index) -> bool {
        if matching >= committed {
            return true;
        }
        let lag = committed.get() - matching.get();
        if lag > IN_SYNC_LAG_ENTRIES_MAX || self.inner.heartbeat.settled() > Some(matching) {
            return false;
        }
        let lacking = matching.next()..committed.next();
        let count = usize::try_from(lag).unwrap_or(usize::MAX);
        // A log that cannot be read says nothing good of its followers.
        let Ok(headers) = self.inner.log.headers(lacking, count) else { return false };
        let bytes: u64 = headers.iter().map(|entry| u64::from(entry.header.payload_len)).sum();
        bytes <= IN_SYNC_LAG_BYTES_MAX
    }
}
