//! A handle to one Raft group on this node.

use super::append_lock::Condition;
use super::finding::Finding;
use super::proposal::{
    Ordered, Payload, Proposal, Request, enqueue, leading_term, propose_sequence,
};
use super::state::{GroupHealth, Inner};
use super::ticket::{ProposalProgress, Queued};
use crate::adapter::codec::RpcKind;
use crate::adapter::log_store::blocking;
use crate::followers::FollowerObserver;
use crate::standing::UNKNOWN_END;
use crate::transport::ConnectionClass;
use crate::{Member, NodeId, NotAppended, Outcome, ReadRefused, Role, Watermark};
use bytes::Bytes;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use openraft::{Instant as _, ReadPolicy};
use protocol::batch::RecordBatch;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use storage::pack::{self, PackIndex};
use storage::{Fault, FlushPolicy, GroupId, Header, Index, Log, Offset, Roll, Term, planted};
use thread_safe::ThreadSafe;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The maximum number of entries by which an in-sync follower may lag.
const IN_SYNC_LAG_ENTRIES_MAX: u64 = 4096;
/// The maximum payload bytes by which an in-sync follower may lag: a few full AppendEntries
/// requests.
const IN_SYNC_LAG_BYTES_MAX: u64 = 4 << 20;
/// How long a read waits for a quorum to renew an expired leader lease before it is rejected.
const LEASE_RENEWAL_TIMEOUT: Duration = Duration::from_millis(200);

/// The parameters for opening a group on a node.
#[derive(Debug, Clone)]
pub struct GroupSpec {
    /// The id of the Raft group.
    pub id: GroupId,
    /// The group's name in log messages.
    pub name: String,
    /// The incarnation that distinguishes this replica from earlier replicas of the group on this
    /// node; see [`Member`].
    pub incarnation: u32,
    /// Whether this replica becomes the only member, keeping its local log, because the quorum is
    /// permanently lost (see [`crate::take_over`]).
    pub takes_over: bool,
    /// The voters of a new group. The first is the preferred leader and campaigns first. Ignored
    /// once the log contains a membership. If empty, the replica waits for the leader to add it.
    pub voters: Vec<NodeId>,
    /// Whether all nodes read `voters` from the same replicated log. If so, each voter writes the
    /// initial membership itself, so the group elects a leader even if the preferred leader fails
    /// immediately. Voter lists from local settings may differ between nodes, so in that case one
    /// node writes the membership for all.
    pub voters_are_common: bool,
    /// The flush policy of the group's log.
    pub flush: FlushPolicy,
    /// The policy for starting a new log segment.
    pub roll: Roll,
}

/// A follower's replication progress, as seen by its leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// The replica whose progress this is.
    pub member: Member,
    /// Whether the replica is a voter.
    pub voter: bool,
    /// The last entry known to be replicated to the follower.
    pub matching: Option<Index>,
    /// Whether the follower responded to its leader within `Timing::election_max`.
    pub alive: bool,
    /// Whether the follower is alive and has all committed entries, except for at most 4 MiB
    /// committed in the last few seconds, and lacks none of the leader's earlier records. A
    /// follower whose records or state differ from those of the majority is not in sync, nor is one
    /// whose disk has stalled.
    pub in_sync: bool,
}

/// A handle to a Raft group. Clones refer to the same group.
#[derive(Clone, ThreadSafe)]
pub struct Group {
    pub(crate) inner: Arc<Inner>,
}

impl Group {
    pub(crate) fn new(inner: Inner) -> Self {
        Self { inner: Arc::new(inner) }
    }

    /// Returns the id of the group.
    pub fn id(&self) -> GroupId {
        self.inner.id
    }

    /// Returns the group's name in log messages.
    pub fn name(&self) -> &str {
        &self.inner.name
    }

    /// Returns the replica's current role.
    pub fn role(&self) -> Role {
        *self.inner.role.borrow()
    }

    /// Subscribes to changes of the replica's role.
    pub fn watch_role(&self) -> watch::Receiver<Role> {
        self.inner.role.subscribe()
    }

    /// Returns the leader, if known. It may be this node.
    pub fn leader(&self) -> Option<NodeId> {
        self.inner.liveness.leader()
    }

    /// Returns the leader if it is known to be alive: either this replica leads and has a quorum,
    /// or it follows and had recent contact with its leader. Unlike [`Group::leader`], this returns
    /// `None` as soon as this replica can detect that the group cannot commit.
    pub fn live_leader(&self) -> Option<NodeId> {
        match self.role() {
            Role::Leading { .. } => self.has_quorum().then_some(self.inner.node),
            Role::Following { leader, .. } => leader.filter(|_| {
                self.inner.liveness.heartbeat.has_contact_within(self.inner.timing.election_max)
            }),
            Role::Electing { .. } | Role::Taking { .. } => None,
        }
    }

    /// Returns the time of this follower's last contact with its leader.
    pub fn last_leader_contact(&self) -> Option<Instant> {
        self.inner.liveness.heartbeat.last_contact()
    }

    /// Asks the leader to tell this follower of commits without delay for about the next minute.
    /// Call it for every read that the follower serves: most calls send nothing.
    pub fn request_prompt_commits(&self) {
        let Role::Following { term, leader: Some(leader) } = self.role() else { return };
        if !self.inner.replica.prompt_commits.begin_renewal(term) {
            return;
        }
        let transport = self.inner.transport.clone();
        let id = self.id();
        let deadline = Instant::now() + self.inner.timing.election_min;
        self.inner.tasks.spawn(async move {
            let class = ConnectionClass::Control;
            let kind = RpcKind::PROMPT_COMMITS;
            // Ignore the result. If the call fails, or the leader runs an earlier release, this
            // replica only learns of commits later.
            drop(transport.call(leader, class, kind, id, Vec::new(), deadline).await);
        });
    }

    /// Returns whether a quorum responded to this leader within `Timing::election_max`, so that it
    /// can commit.
    pub fn has_quorum(&self) -> bool {
        let window = self.inner.timing.election_max;
        let is_leader = matches!(self.role(), Role::Leading { .. });
        (is_leader && self.inner.liveness.quiescence.is_confirmed_within(window))
            || self.inner.liveness.is_quorum_acked_within(window)
    }

    /// Returns whether this replica leads an idle group and has suspended its Raft heartbeats.
    pub fn is_quiescent(&self) -> bool {
        self.inner.liveness.quiescence.is_quiescent()
    }

    /// Returns whether this leader holds its lease, or is quiescent and has a quorum. Calling this
    /// does not wake the group.
    pub fn is_unchallenged(&self) -> bool {
        self.inner.has_lease() || (self.is_quiescent() && self.has_quorum())
    }

    /// Confirms that a quorum still follows this leader if its lease (`Timing::lease`) has expired.
    /// On a leader that is partitioned from its followers, this fails after
    /// `LEASE_RENEWAL_TIMEOUT`, so that the leader stops serving stale data.
    pub async fn renew_lease(&self, deadline: Instant) -> Result<(), ReadRefused> {
        let group = &*self.inner;
        group.liveness.quiescence.mark_active();
        if planted!(ServeDeposed) {
            return Ok(());
        }
        if group.has_lease() {
            return Ok(());
        }
        // A leader that was just quiescent gets more time: its followers confirmed it recently, and
        // a thousand groups may wake at once.
        let window = group.timing.election_max;
        let was_quiescent = group.liveness.quiescence.is_confirmed_within(window);
        let timeout = if was_quiescent { window } else { LEASE_RENEWAL_TIMEOUT };
        group.liveness.send_heartbeat();
        if group.wait_for_lease(deadline.min(Instant::now() + timeout)).await {
            Ok(())
        } else {
            Err(ReadRefused::NotLeader { leader: None })
        }
    }

    /// Returns the most severe finding about entries or records that this replica lacks, or that
    /// only it has. A doubt counts only while it keeps the group from having a leader.
    pub fn loss(&self) -> Option<Finding> {
        let inner = &self.inner;
        let doubt = || {
            let floor = inner.replica.unreached_floor().filter(|_| self.live_leader().is_none())?;
            let last = (floor != UNKNOWN_END).then_some(floor.index);
            Some(Finding::Doubtful { last, silent: inner.replica.silent_voters() })
        };
        let entries = inner.divergence.finding().or_else(doubt).or_else(|| inner.loss.finding());
        entries.or_else(|| self.reported_gap().map(Finding::Incomplete))
    }

    /// Returns the follower that most recently lost entries it had acknowledged to this leader, and
    /// the last index it lost.
    pub fn last_follower_loss(&self) -> Option<(NodeId, Index)> {
        self.inner.replica.followers.last_loss()
    }

    /// Returns the current watermark.
    pub fn watermark(&self) -> Watermark {
        let watermark = *self.inner.replica.watermark.borrow();
        if planted!(ServeUncommitted) {
            let high_watermark = self.inner.log.state().next_offset;
            return Watermark { high_watermark, ..watermark };
        }
        watermark
    }

    /// Subscribes to changes of the watermark.
    pub fn watch_watermark(&self) -> watch::Receiver<Watermark> {
        self.inner.replica.watermark.subscribe()
    }

    /// Returns the health of the group on this node.
    pub fn health(&self) -> GroupHealth {
        self.inner.health()
    }

    /// Returns the kind of log fault that stopped the group, if any.
    pub fn fault(&self) -> Option<Fault> {
        self.inner.log.fault().filter(|_| self.health() != GroupHealth::Running)
    }

    /// Returns whether this replica is leader and the other in-sync voters form a quorum without
    /// it.
    pub fn has_quorum_without_leader(&self) -> bool {
        let Some(followers) = self.replicas() else { return false };
        let voters = followers.iter().filter(|follower| follower.voter).count() + 1;
        let in_sync = followers.iter().filter(|f| f.voter && f.in_sync).count();
        in_sync > voters / 2
    }

    /// Returns the voters and learners of the newest membership in the log.
    pub fn members(&self) -> (Vec<NodeId>, Vec<NodeId>) {
        let metrics = self.inner.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let node = |id| Member::from_raft_id(id).node;
        let voters = membership.voter_ids().map(node).collect();
        (voters, membership.non_write_voter_ids().map(node).collect())
    }

    /// Returns the group's log, for reading committed records and sizes.
    pub fn log(&self) -> &Log {
        &self.inner.log
    }

    /// Returns when this replica last became the leader.
    pub fn elected_at(&self) -> Instant {
        *self.inner.elected_at.lock()
    }

    /// Seals the active segment, which is then purged if its records are already released.
    pub async fn seal(&self) -> io::Result<()> {
        let log = self.inner.log.clone();
        blocking(move || log.seal()).await?;
        self.inner.replica.purgeable.notify_one();
        Ok(())
    }

    /// Proposes an entry and returns its outcome no later than `deadline`. Dropping the future does
    /// not withdraw the proposal.
    pub async fn propose(&self, proposal: Proposal, deadline: Instant) -> Outcome {
        self.propose_with_progress(proposal, None, deadline, &ProposalProgress::default()).await
    }

    /// Proposes an entry that must be ordered relative to other proposals. The observer in
    /// `ordered` is notified until the proposal ends, even if this future is dropped.
    pub async fn propose_ordered(
        &self,
        proposal: Proposal,
        ordered: Ordered,
        deadline: Instant,
    ) -> Outcome {
        let progress = ProposalProgress::default();
        self.propose_with_progress(proposal, Some(ordered), deadline, &progress).await
    }

    /// Proposes an entry, ordered or not, and records the stages it reaches in `progress`.
    pub async fn propose_with_progress(
        &self,
        proposal: Proposal,
        ordered: Option<Ordered>,
        deadline: Instant,
        progress: &ProposalProgress,
    ) -> Outcome {
        match self.enqueue(proposal, ordered, progress.follower_observer.clone(), deadline).await {
            Ok(queued) => {
                progress.follow(&queued);
                queued.wait(deadline).await
            }
            Err(reason) => Outcome::NotAppended(reason),
        }
    }

    /// Gives a proposal its place in the order of the log, without waiting for its outcome. It
    /// usually completes at once. A later proposal enters the log in the same term only after it.
    pub fn enqueue(
        &self,
        proposal: Proposal,
        ordered: Option<Ordered>,
        follower_observer: Option<Arc<dyn FollowerObserver>>,
        deadline: Instant,
    ) -> impl Future<Output = Result<Queued, NotAppended>> {
        self.enqueue_if(proposal, None, ordered, follower_observer, deadline)
    }

    /// Like [`Group::enqueue`], with an optional condition for a batch that has no expected end.
    /// The batch is rejected as `Busy` if the condition fails.
    pub fn enqueue_if(
        &self,
        proposal: Proposal,
        condition: Option<Arc<dyn Condition>>,
        ordered: Option<Ordered>,
        follower_observer: Option<Arc<dyn FollowerObserver>>,
        deadline: Instant,
    ) -> impl Future<Output = Result<Queued, NotAppended>> {
        let request = Request::new(proposal, ordered, follower_observer).with_condition(condition);
        enqueue(&self.inner, request, deadline)
    }

    /// Appends `batches` contiguously, starting at exactly the offset `base_offset`. Returns once
    /// all are committed, or returns the outcome of a batch that was not committed, in which case
    /// earlier batches may have been appended.
    ///
    /// # Panics
    /// If `batches` is empty.
    pub async fn propose_sequence(
        &self,
        batches: Vec<RecordBatch>,
        base_offset: Offset,
        deadline: Instant,
    ) -> Outcome {
        assert!(!batches.is_empty(), "a sequence needs at least one batch");
        propose_sequence(&self.inner, batches, base_offset, deadline).await
    }

    /// Returns the term in which this replica is leader, once it has applied all entries committed
    /// in earlier terms. Waits while a newly elected leader is still applying them.
    pub async fn leading(&self, deadline: Instant) -> Result<Term, NotAppended> {
        leading_term(&self.inner, deadline).await
    }

    /// Proposes advancing the log start offset to `offset`. Every replica then purges the whole
    /// segments below it.
    pub async fn trim(&self, offset: Offset, deadline: Instant) -> Outcome {
        self.propose(Proposal::with_quorum_acks(Payload::Trim(offset)), deadline).await
    }

    /// Appends copies of committed batches as a [pack], if this replica still leads in `term`.
    pub async fn propose_pack(
        &self,
        batches: &[RecordBatch],
        term: Term,
        deadline: Instant,
    ) -> Outcome {
        self.propose_packed(pack::encode(batches), term, deadline).await
    }

    /// Makes every replica read the offsets of `index` from its packs, and purge the entries that
    /// they replace. The packs must have been committed in `term`.
    pub async fn propose_pack_index(
        &self,
        index: &PackIndex,
        term: Term,
        deadline: Instant,
    ) -> Outcome {
        self.propose_packed(index.encode(), term, deadline).await
    }

    async fn propose_packed(&self, payload: Bytes, term: Term, deadline: Instant) -> Outcome {
        match enqueue(&self.inner, Request::packed(payload, term), deadline).await {
            Ok(queued) => queued.wait(deadline).await,
            Err(reason) => Outcome::NotAppended(reason),
        }
    }

    /// Confirms that this replica leads now and has applied everything committed before the call
    /// (Raft §6.4, ReadIndex): the watermark then is linearizable.
    pub async fn linearize(&self, deadline: Instant) -> Result<Watermark, ReadRefused> {
        if let GroupHealth::Broken(reason) = self.health() {
            return Err(ReadRefused::Broken(reason));
        }
        if planted!(NoReadIndex) && matches!(self.role(), Role::Leading { .. }) {
            return Ok(self.watermark());
        }
        if planted!(ServeDeposed) && matches!(self.role(), Role::Leading { .. }) {
            return Ok(self.watermark());
        }
        self.inner.liveness.quiescence.mark_active();
        let handle = &self.inner.raft;
        let read_index = handle
            .call(|raft| async move { raft.ensure_linearizable(ReadPolicy::ReadIndex).await });
        match timeout_at(deadline, read_index).await {
            Ok(Ok(_read_log_id)) => Ok(self.watermark()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                let leader = forward.leader_id.map(|id| Member::from_raft_id(id).node);
                Err(ReadRefused::NotLeader { leader })
            }
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => {
                Err(ReadRefused::TimedOut)
            }
            Ok(Err(RaftError::Fatal(fatal))) => Err(ReadRefused::Broken(fatal.to_string())),
            Err(_elapsed) => Err(ReadRefused::TimedOut),
        }
    }

    /// Reads committed record batches, starting with the one that contains `from`, up to
    /// `bytes_max` bytes. Returns at least one batch if `from` is below the high watermark, and
    /// none if it is below the log start offset. Fails if this replica
    /// [lacks](Self::has_log_start) the offset.
    pub async fn read(&self, from: Offset, bytes_max: usize) -> io::Result<Vec<RecordBatch>> {
        self.read_below(from, Offset::new(u64::MAX), bytes_max).await
    }

    /// Reads as [`Group::read`] does, but returns no batch that ends beyond `below`.
    pub async fn read_below(
        &self,
        from: Offset,
        below: Offset,
        bytes_max: usize,
    ) -> io::Result<Vec<RecordBatch>> {
        if from >= below.min(self.watermark().high_watermark) {
            return Ok(Vec::new());
        }
        if self.inner.log.is_offset_cached(from) {
            return self.read_blocking(from, below, bytes_max);
        }
        let group = self.clone();
        blocking(move || group.read_blocking(from, below, bytes_max)).await
    }

    /// Reads as [`Group::read_below`] does, on the calling thread.
    pub fn read_blocking(
        &self,
        from: Offset,
        below: Offset,
        bytes_max: usize,
    ) -> io::Result<Vec<RecordBatch>> {
        self.read_with(from, below, |below| self.inner.log.read(from, below, bytes_max))
    }

    /// Reads as [`Group::read_blocking`] does, but fails where [`Log::read_cached`] does.
    pub fn read_cached(
        &self,
        from: Offset,
        below: Offset,
        bytes_max: usize,
    ) -> io::Result<Vec<RecordBatch>> {
        self.read_with(from, below, |below| self.inner.log.read_cached(from, below, bytes_max))
    }

    /// Calls `read` with the end of the committed part of `from..below`, and parses its batches.
    fn read_with(
        &self,
        from: Offset,
        below: Offset,
        read: impl FnOnce(Offset) -> io::Result<Vec<Bytes>>,
    ) -> io::Result<Vec<RecordBatch>> {
        let watermark = self.watermark();
        let below = below.min(watermark.high_watermark);
        if from < watermark.log_start || from >= below {
            return Ok(Vec::new());
        }
        if self.inner.replica.gap.offsets().is_some_and(|missing| missing.contains(&from)) {
            let message = format!("{}: offset {from} is missing on this replica", self.name());
            return Err(io::Error::other(message));
        }
        let payloads = read(below)?;
        let parse = |payload| RecordBatch::stored(payload).map_err(io::Error::other);
        payloads.into_iter().map(parse).collect()
    }

    /// Returns the header of the first committed data entry that ends after `from` and whose max
    /// timestamp is at least `timestamp`.
    pub async fn find_timestamp(&self, timestamp: i64, from: Offset) -> io::Result<Option<Header>> {
        let watermark = self.watermark();
        let log = self.inner.log.clone();
        let found = blocking(move || log.find_timestamp(timestamp, from)).await?;
        Ok(found.filter(|header| header.next_offset() <= watermark.high_watermark))
    }

    /// Starts a leadership transfer to an in-sync voter and returns without waiting for it to
    /// complete. Returns `TimedOut`, with no effect, if that follower is not in sync, or if its
    /// node is stopping or impaired.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), ReadRefused> {
        let Some(replicas) = self.replicas() else {
            return Err(ReadRefused::NotLeader { leader: self.leader() });
        };
        let is_eligible =
            |replica: &&ReplicaProgress| replica.member.node == to && self.may_succeed(replica);
        let Some(successor) = replicas.iter().find(is_eligible) else {
            return Err(ReadRefused::TimedOut);
        };
        self.inner.liveness.quiescence.forbid_in_term(self.role().term());
        self.inner.liveness.wake();
        let to = successor.member.raft_id();
        let transfer =
            self.inner.raft.call(|raft| async move { raft.trigger().transfer_leader(to).await });
        transfer.await.map_err(|fatal| ReadRefused::Broken(fatal.to_string()))
    }

    /// Returns whether the leadership may be transferred to `follower`.
    pub fn may_succeed(&self, follower: &ReplicaProgress) -> bool {
        follower.voter && follower.in_sync && !self.inner.unfit.contains(follower.member.node)
    }

    /// Returns whether the disk of this replica has stalled. It is then out of sync, even if it
    /// leads.
    pub fn is_stalled(&self) -> bool {
        self.inner.unfit.is_stalled(self.inner.node)
    }

    /// Returns the progress of each follower, or `None` if this replica is not the leader.
    pub fn replicas(&self) -> Option<Vec<ReplicaProgress>> {
        let differences = self.inner.differences();
        let confirming =
            self.inner.liveness.quiescence.confirmed_followers(self.inner.timing.election_max);
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref()?;
        let committed = metrics.local_committed.map_or(0, |committed| committed.index);
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let window = self.inner.timing.election_max;
        let acked_recently = |node: &u64| {
            let acked_at = metrics.heartbeat.as_ref().and_then(|all| all.get(node));
            acked_at.and_then(Option::as_ref).is_some_and(|acked_at| acked_at.elapsed() < window)
        };
        let followers = replication.iter().filter(|(id, _)| **id != self.inner.member.raft_id());
        let replica = &self.inner.replica;
        let own_gap_end = replica.gap.end();
        Some(
            followers
                .map(|(node, matching)| {
                    let matching = matching.map(|matching| Index::new(matching.index));
                    let member = Member::from_raft_id(*node);
                    let alive = acked_recently(node) || confirming.contains(&member);
                    let committed = Index::new(committed);
                    ReplicaProgress {
                        member,
                        voter: voters.contains(node),
                        matching,
                        alive,
                        in_sync: alive
                            && !self.inner.unfit.is_stalled(member.node)
                            && !(voters.contains(node) && differences.is_distrusted(member))
                            && replica.follower_gaps.end_of(member) <= own_gap_end
                            && matching.is_some_and(|last| self.is_within_lag(last, committed)),
                    }
                })
                .collect(),
        )
    }

    /// Returns whether a follower keeps up with the Raft log, even if its records are wrong.
    pub fn is_caught_up(&self, follower: &ReplicaProgress) -> bool {
        let applied = self.watermark().applied.unwrap_or(Index::ZERO);
        follower.alive && follower.matching.is_some_and(|last| self.is_within_lag(last, applied))
    }

    /// Returns whether a follower whose log ends at `matching` is close enough to `committed` to
    /// count as in sync. A follower that still needs a damaged entry is not, however little it
    /// lacks.
    fn is_within_lag(&self, matching: Index, committed: Index) -> bool {
        if matching >= committed {
            return true;
        }
        if self.inner.log.hole_from(matching.next()).is_some() {
            return false;
        }
        let lag = committed.get() - matching.get();
        if lag > IN_SYNC_LAG_ENTRIES_MAX || self.inner.liveness.heartbeat.settled() > Some(matching)
        {
            return false;
        }
        self.inner.log.estimate_bytes(matching.next()..committed.next()) <= IN_SYNC_LAG_BYTES_MAX
    }
}
