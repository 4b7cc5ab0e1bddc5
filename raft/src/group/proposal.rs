//! The path of a proposal from its proposer to the log and back. See `outcome` for the meaning of
//! each result.

use super::state::{GroupHealth, Inner};
use super::submit::submit;
use crate::adapter::applied::trim_payload;
use crate::adapter::config::{ApplyResult, ProposedData, Types};
use crate::adapter::handle::Submission;
use crate::adapter::ticket::{
    AppendLockGuard, AssignedPosition, Completion, EarlyAckStage, ProposalObserver,
    ProposalResources, ProposalTracker, Timeline,
};
use crate::followers::FollowerObserver;
use crate::{Acks, Appended, Member, NodeId, NotAppended, Outcome, Role};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader};
use openraft::raft::ClientWriteResult;
use protocol::batch::RecordBatch;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use storage::{EntryKind, Offset, Term, planted};
use tokio::sync::{OwnedRwLockWriteGuard, OwnedSemaphorePermit, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

/// The maximum delay between attempts while the leader's lease is expired (its group was quiescent,
/// it was just elected, or its disk stalled).
const LEASE_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The content of a proposal.
#[derive(Debug, Clone)]
pub enum Payload {
    /// Records, which get the next offsets.
    Batch(RecordBatch),
    /// A command, in the encoding of the group's state machine.
    Command(Bytes),
    /// A new log start offset.
    Trim(Offset),
}

/// An entry to append.
#[derive(Debug, Clone)]
pub struct Proposal {
    /// The content to append.
    pub payload: Payload,
    /// The stage at which the proposal is acknowledged.
    pub acks: Acks,
    /// Append only if the next record would get exactly this offset.
    pub expected_end: Option<Offset>,
    /// The maximum size in bytes of a merged batch that this batch may become part of; 0 disables
    /// merging.
    pub merged_bytes_max: usize,
}

impl Proposal {
    /// Creates a proposal for a command, acknowledged once it is committed and applied.
    pub fn command(command: Vec<u8>) -> Self {
        Self::with_quorum_acks(Payload::Command(command.into()))
    }

    pub(crate) fn with_quorum_acks(payload: Payload) -> Self {
        Self { payload, acks: Acks::Quorum, expected_end: None, merged_bytes_max: 0 }
    }
}

impl Payload {
    /// Returns the kind and payload of the log entry.
    fn into_entry(self) -> (EntryKind, Bytes) {
        match self {
            Self::Batch(batch) => (EntryKind::Data, batch.into_bytes()),
            Self::Command(command) => (EntryKind::Command, command),
            Self::Trim(offset) => (EntryKind::Trim, trim_payload(offset)),
        }
    }
}

/// The constraints that order a proposal relative to other proposals of the upper layer.
pub struct Ordered {
    /// Append only in this term, because the state from which the order was derived is valid only
    /// within it.
    pub term: Term,
    /// The observer of the proposal. The next proposal in the order may be made only after this one
    /// is placed in the log. Until then, openraft may still reject it, for example because the
    /// lease expired, and accept a later one.
    pub observer: Arc<dyn ProposalObserver>,
}

/// The progress of a proposal, which remains available after the proposer stops waiting.
#[derive(Default)]
pub struct ProposalProgress {
    follower_observer: Option<Arc<dyn FollowerObserver>>,
    /// The ticket of the latest attempt.
    ticket: Mutex<Option<Arc<ProposalTracker>>>,
    /// The progress of the merge that the proposal joined, used until the proposal has its own
    /// ticket.
    merge: OnceLock<Arc<Self>>,
}

impl ProposalProgress {
    /// Creates the progress for a future proposal. The observer `follower_observer` is notified as
    /// followers store it.
    pub fn new(follower_observer: Option<Arc<dyn FollowerObserver>>) -> Self {
        Self { follower_observer, ..Self::default() }
    }

    /// Returns the times at which the proposal reached each stage.
    pub fn timeline(&self) -> Timeline {
        let ticket = self.ticket.lock().expect("nothing panics under this lock");
        match (&*ticket, self.merge.get()) {
            (Some(ticket), _) => ticket.timeline(),
            (None, Some(merge)) => merge.timeline(),
            (None, None) => Timeline::default(),
        }
    }

    pub(super) fn has_follower_observer(&self) -> bool {
        self.follower_observer.is_some()
    }

    pub(crate) fn link_merge(&self, merge: &Arc<Self>) {
        self.merge.get_or_init(|| Arc::clone(merge));
    }

    fn start_attempt(&self, ticket: ProposalTracker) -> Arc<ProposalTracker> {
        let ticket = Arc::new(ticket.with_follower_observer(self.follower_observer.clone()));
        *self.ticket.lock().expect("nothing panics under this lock") = Some(Arc::clone(&ticket));
        ticket
    }
}

/// A rejection after which the proposal is definitely not in the log.
struct ProposalRejection(NotAppended);

impl From<ProposalRejection> for Outcome {
    fn from(ProposalRejection(reason): ProposalRejection) -> Self {
        Self::NotAppended(reason)
    }
}

/// The result of one attempt to submit a proposal to openraft.
enum SubmitOutcome {
    Done(Outcome),
    /// The lease had expired. The proposal's resources are returned for another attempt.
    LeaseExpired(ProposalResources),
}

type ProposalCompletion = (ClientWriteResult<Types>, ProposalResources);

/// Proposes an entry without merging it with others.
pub(crate) async fn propose_alone(
    group: &Arc<Inner>,
    proposal: Proposal,
    ordered: Option<Ordered>,
    deadline: Instant,
    progress: &ProposalProgress,
) -> Outcome {
    let Proposal { payload, acks, expected_end, .. } = proposal;
    let (kind, payload) = payload.into_entry();
    // Batches without an order share rounds through `merge` instead.
    let may_be_paced = kind == EntryKind::Data && ordered.is_some();
    let write = PreparedProposal { kind, payload, acks, may_be_paced, progress };
    let admitted = match admit(group, &write, expected_end, deadline).await {
        Ok(admitted) => admitted,
        Err(rejection) => return rejection.into(),
    };
    let AdmittedProposal { term, bytes_permit, append_lock } = admitted;
    let observer = match ordered {
        Some(ordered) if ordered.term != term => return not_leader(None).into(),
        Some(ordered) => Some(ordered.observer),
        None => None,
    };
    append(group, write, term, ProposalResources { bytes_permit, append_lock, observer }, deadline)
        .await
}

/// Proposes a [pack or an index of packs](storage::pack) in `term`, and waits until it is applied.
pub(crate) async fn propose_packed(
    group: &Arc<Inner>,
    payload: Bytes,
    term: Term,
    deadline: Instant,
) -> Outcome {
    let progress = &ProposalProgress::default();
    let write = PreparedProposal {
        kind: EntryKind::Trim,
        payload,
        acks: Acks::Quorum,
        may_be_paced: false,
        progress,
    };
    let AdmittedProposal { bytes_permit, append_lock, .. } =
        match admit(group, &write, None, deadline).await {
            Ok(admitted) if admitted.term == term => admitted,
            Ok(_) => return not_leader(None).into(),
            Err(rejection) => return rejection.into(),
        };
    let resources = ProposalResources { bytes_permit, append_lock, observer: None };
    append(group, write, term, resources, deadline).await
}

/// Submits a batch to the core without retrying. It must be admitted by `admit_by`, and its commit
/// is awaited until `deadline`.
pub(crate) async fn propose_once(
    group: &Arc<Inner>,
    batch: RecordBatch,
    admit_by: Instant,
    deadline: Instant,
    progress: &ProposalProgress,
) -> Outcome {
    let (kind, payload) = Payload::Batch(batch).into_entry();
    let write =
        PreparedProposal { kind, payload, acks: Acks::Quorum, may_be_paced: false, progress };
    let AdmittedProposal { term, bytes_permit, append_lock } =
        match admit(group, &write, None, admit_by).await {
            Ok(admitted) => admitted,
            Err(rejection) => return rejection.into(),
        };
    group.liveness.quiescence.mark_active();
    match attempt(
        group,
        &write,
        term,
        ProposalResources { bytes_permit, append_lock, observer: None },
        deadline,
    )
    .await
    {
        SubmitOutcome::Done(outcome) => outcome,
        SubmitOutcome::LeaseExpired(_) => not_leader(None).into(),
    }
}

/// A proposal in the form in which it is written to the log.
struct PreparedProposal<'a> {
    kind: EntryKind,
    payload: Bytes,
    acks: Acks,
    may_be_paced: bool,
    progress: &'a ProposalProgress,
}

/// The term and resources of a proposal that has passed admission.
struct AdmittedProposal {
    term: Term,
    bytes_permit: OwnedSemaphorePermit,
    append_lock: Option<AppendLockGuard>,
}

/// Performs all checks and reservations that precede submission to the core. Any failure here is
/// definite.
async fn admit(
    group: &Arc<Inner>,
    write: &PreparedProposal<'_>,
    expected_end: Option<Offset>,
    deadline: Instant,
) -> Result<AdmittedProposal, ProposalRejection> {
    wait_until_leading(group, deadline).await?;
    let bytes_permit = group
        .proposal_budget
        .take(write.payload.len(), deadline)
        .await
        .map_err(ProposalRejection)?;
    let append_lock = match (write.kind, expected_end) {
        (_, Some(_)) => Some(AppendLockGuard::Exclusive(lock_exclusive(group, deadline).await?)),
        (EntryKind::Data, None) => Some(lock_shared(group, deadline).await?),
        (_, None) => None,
    };
    // Read the term before checking the log end offset. If another leader appends after the check,
    // the term changes and the core rejects the proposal.
    let term = wait_until_leading(group, deadline).await?;
    if let Some(expected) = expected_end {
        check_log_end(group, expected)?;
    }
    Ok(AdmittedProposal { term, bytes_permit, append_lock })
}

/// Returns the term in which this replica is leader. Waits while it is elected but not ready to
/// serve.
pub(crate) async fn leading_term(
    group: &Arc<Inner>,
    deadline: Instant,
) -> Result<Term, NotAppended> {
    wait_until_leading(group, deadline).await.map_err(|ProposalRejection(reason)| reason)
}

async fn wait_until_leading(
    group: &Arc<Inner>,
    deadline: Instant,
) -> Result<Term, ProposalRejection> {
    if let GroupHealth::Broken(reason) = group.health() {
        return Err(ProposalRejection(NotAppended::Broken(reason)));
    }
    if group.closing.is_cancelled() {
        return Err(ProposalRejection(NotAppended::ShuttingDown));
    }
    if let Role::Leading { term } = *group.role.borrow() {
        return Ok(term);
    }
    let mut roles = group.role.subscribe();
    let settled = roles.wait_for(|role| !matches!(role, Role::Taking { .. }));
    let role = match timeout_at(deadline, settled).await {
        Ok(Ok(role)) => *role,
        Ok(Err(_)) => return Err(ProposalRejection(NotAppended::ShuttingDown)),
        Err(_elapsed) => return Err(not_leader(None)),
    };
    match role {
        Role::Leading { term } => Ok(term),
        Role::Following { leader, .. } => Err(not_leader(leader)),
        Role::Electing { .. } | Role::Taking { .. } => Err(not_leader(None)),
    }
}

fn not_leader(leader: Option<NodeId>) -> ProposalRejection {
    ProposalRejection(NotAppended::NotLeader { leader })
}

async fn lock_shared(
    group: &Arc<Inner>,
    deadline: Instant,
) -> Result<AppendLockGuard, ProposalRejection> {
    match timeout_at(deadline, Arc::clone(&group.append_lock).read_owned()).await {
        Ok(guard) => Ok(AppendLockGuard::Shared(guard)),
        Err(_elapsed) => Err(ProposalRejection(NotAppended::Busy)),
    }
}

/// Acquires the append lock exclusively, so that no data is in flight and the log end offset is
/// stable.
async fn lock_exclusive(
    group: &Arc<Inner>,
    deadline: Instant,
) -> Result<OwnedRwLockWriteGuard<()>, ProposalRejection> {
    match timeout_at(deadline, Arc::clone(&group.append_lock).write_owned()).await {
        Ok(guard) => Ok(guard),
        Err(_elapsed) => Err(ProposalRejection(NotAppended::Busy)),
    }
}

/// Proposes `batches` contiguously, starting at exactly the offset `base_offset`. Returns once all
/// are committed, or returns the outcome of the first batch that was not. Batches before that one
/// may have been appended.
pub(crate) async fn propose_sequence(
    group: &Arc<Inner>,
    batches: Vec<RecordBatch>,
    base_offset: Offset,
    deadline: Instant,
) -> Outcome {
    let admitted = async {
        wait_until_leading(group, deadline).await?;
        let guard = lock_exclusive(group, deadline).await?;
        let term = wait_until_leading(group, deadline).await?;
        if planted!(CopyUnchecked) {
            return Ok((Arc::new(guard), term));
        }
        check_log_end(group, base_offset)?;
        Ok((Arc::new(guard), term))
    };
    let (guard, term) = match admitted.await {
        Ok(admitted) => admitted,
        Err(ProposalRejection(reason)) => return Outcome::NotAppended(reason),
    };
    let mut outcomes = SequenceOutcomes::default();
    let mut in_flight = FuturesUnordered::new();
    for batch in batches {
        let (observer, appended) = AppendNotifier::new();
        in_flight.push(append_next(group, batch, term, Arc::clone(&guard), observer, deadline));
        // The next batch may be proposed only once this one is in the log. Keep polling earlier
        // batches so that they release their budget.
        tokio::pin!(appended);
        let is_appended = loop {
            tokio::select! {
                biased;
                result = &mut appended => break result.is_ok(),
                Some(outcome) = in_flight.next() => outcomes.record(outcome),
            }
            if outcomes.failed.is_some() {
                break false;
            }
        };
        if !is_appended {
            break;
        }
    }
    while let Some(outcome) = in_flight.next().await {
        outcomes.record(outcome);
    }
    outcomes.failed.or(outcomes.last.map(Outcome::Appended)).expect("a sequence has a batch")
}

/// Proposes the next batch of a sequence.
async fn append_next(
    group: &Arc<Inner>,
    batch: RecordBatch,
    term: Term,
    guard: Arc<OwnedRwLockWriteGuard<()>>,
    observer: AppendNotifier,
    deadline: Instant,
) -> Outcome {
    let progress = &ProposalProgress::default();
    let kind = EntryKind::Data;
    let payload = batch.into_bytes();
    let write =
        PreparedProposal { kind, payload, acks: Acks::Quorum, may_be_paced: false, progress };
    let bytes_permit = match group.proposal_budget.take(write.payload.len(), deadline).await {
        Ok(bytes_permit) => bytes_permit,
        Err(reason) => return reason.into_outcome(),
    };
    let observer: Option<Arc<dyn ProposalObserver>> = Some(Arc::new(observer));
    let resources = ProposalResources {
        bytes_permit,
        append_lock: Some(AppendLockGuard::Sequence(guard)),
        observer,
    };
    append(group, write, term, resources, deadline).await
}

/// The combined outcomes of the batches of a sequence.
#[derive(Default)]
struct SequenceOutcomes {
    /// The last batch that was appended.
    last: Option<Appended>,
    /// The first outcome that was a failure or unknown.
    failed: Option<Outcome>,
}

impl SequenceOutcomes {
    fn record(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Appended(appended) => {
                let is_later = |last: &Appended| last.position.index < appended.position.index;
                if self.last.as_ref().is_none_or(is_later) {
                    self.last = Some(appended);
                }
            }
            Outcome::NotAppended(_) | Outcome::Unknown(_) => {
                self.failed.get_or_insert(outcome);
            }
        }
    }
}

/// An observer that signals when a proposal has been placed in the log.
struct AppendNotifier(Mutex<Option<oneshot::Sender<()>>>);

impl AppendNotifier {
    fn new() -> (Self, oneshot::Receiver<()>) {
        let (sender, receiver) = oneshot::channel();
        (Self(Mutex::new(Some(sender))), receiver)
    }
}

impl ProposalObserver for AppendNotifier {
    fn submitted(&self) {}

    fn placed(&self, _base_offset: Offset) {
        let sender = self.0.lock().expect("nothing panics under this lock").take();
        // The proposer may have given up.
        sender.and_then(|sender| sender.send(()).ok());
    }
}

fn check_log_end(group: &Inner, expected: Offset) -> Result<(), ProposalRejection> {
    let end = group.log.state().next_offset;
    if end == expected { Ok(()) } else { Err(ProposalRejection(NotAppended::Conflict { end })) }
}

/// Submits the proposal to the core, retrying while the lease is expired, until the deadline.
async fn append(
    group: &Arc<Inner>,
    write: PreparedProposal<'_>,
    term: Term,
    mut resources: ProposalResources,
    deadline: Instant,
) -> Outcome {
    group.liveness.quiescence.mark_active();
    loop {
        match attempt(group, &write, term, resources, deadline).await {
            SubmitOutcome::Done(outcome) => return outcome,
            SubmitOutcome::LeaseExpired(returned) => resources = returned,
        }
        // A heartbeat acknowledged by a quorum renews the lease. Send one now rather than wait for
        // the next round.
        group.liveness.send_heartbeat();
        group.wait_for_lease(deadline.min(Instant::now() + LEASE_RETRY_INTERVAL)).await;
        if Instant::now() >= deadline {
            return not_leader(None).into();
        }
    }
}

async fn attempt(
    group: &Arc<Inner>,
    write: &PreparedProposal<'_>,
    term: Term,
    resources: ProposalResources,
    deadline: Instant,
) -> SubmitOutcome {
    let mut acks = write.acks;
    if planted!(AckOnLeaderAlone) && write.kind == EntryKind::Data {
        acks = Acks::Leader;
    }
    let early_stage = match acks {
        Acks::Quorum => None,
        Acks::Leader => Some(EarlyAckStage::Flushed),
        Acks::None => Some(EarlyAckStage::Appended),
    };
    let (ticket, ack) = match early_stage.map(ProposalTracker::with_early_ack) {
        Some((ticket, ack)) => (ticket, Some(ack)),
        None => (ProposalTracker::new(), None),
    };
    let ticket = write.progress.start_attempt(ticket.with_observer(resources.observer.clone()));
    let (completion, completed) = Completion::new(resources);
    let data = ProposedData {
        kind: write.kind,
        payload: write.payload.clone(),
        placed: None,
        ticket: Some(Arc::clone(&ticket)),
    };
    let submission = Submission { data, term, completion };
    if let Err(reason) = submit(group, submission, write.may_be_paced, deadline).await {
        return SubmitOutcome::Done(reason.into_outcome());
    }
    let deadline_passed = sleep_until(deadline);
    tokio::select! {
        biased;
        completed = completed => resolve_outcome(group, completed, &ticket),
        assigned = wait_for_early_ack(ack) => SubmitOutcome::Done(Outcome::Appended(appended(assigned, Vec::new()))),
        () = deadline_passed => {
            if planted!(AckTruncated)
                && let Some(assigned) = ticket.assigned_position()
            {
                return SubmitOutcome::Done(Outcome::Appended(appended(assigned, Vec::new())));
            }
            SubmitOutcome::Done(Outcome::Unknown("the deadline passed".into()))
        }
    }
}

/// Waits for the early acknowledgement. Never completes if none was requested or the ticket was
/// dropped; `ended` then provides the outcome.
async fn wait_for_early_ack(ack: Option<oneshot::Receiver<AssignedPosition>>) -> AssignedPosition {
    match ack {
        Some(ack) => match ack.await {
            Ok(assigned) => assigned,
            Err(_dropped) => std::future::pending().await,
        },
        None => std::future::pending().await,
    }
}

fn appended(assigned: AssignedPosition, response: Vec<u8>) -> Appended {
    Appended { position: assigned.position, base_offset: assigned.base_offset, answer: response }
}

/// Combines openraft's result with the ticket to determine the outcome.
fn resolve_outcome(
    group: &Arc<Inner>,
    completed: Result<ProposalCompletion, oneshot::error::RecvError>,
    ticket: &ProposalTracker,
) -> SubmitOutcome {
    let outcome = match completed {
        Ok((Ok(response), _)) => {
            let position = crate::adapter::config::position(&response.log_id);
            let ApplyResult { base_offset, reply, committed } = response.data;
            ticket.mark_committed(committed, group.replica.followers.first_to_store(position));
            Outcome::Appended(appended(AssignedPosition { position, base_offset }, reply))
        }
        // openraft returns this only for a proposal without an index. If it ever did so for one
        // submitted to the log, neither reporting "not appended" nor retrying would be correct.
        Ok((Err(ClientWriteError::ForwardToLeader(forward)), resources))
            if !ticket.is_submitted() =>
        {
            return handle_rejection(&forward, resources);
        }
        Ok((Err(error), _)) => {
            if planted!(AckTruncated)
                && let Some(assigned) = ticket.assigned_position()
            {
                return SubmitOutcome::Done(Outcome::Appended(appended(assigned, Vec::new())));
            }
            Outcome::Unknown(error.to_string())
        }
        Err(_dropped) if ticket.is_submitted() => {
            Outcome::Unknown("the group stopped before the entry was committed".into())
        }
        Err(_dropped) => group.stop_reason().into_outcome(),
    };
    SubmitOutcome::Done(outcome)
}

/// Handles a proposal that openraft rejected before assigning it an index.
fn handle_rejection(
    forward: &ForwardToLeader<Types>,
    resources: ProposalResources,
) -> SubmitOutcome {
    match forward.reason {
        ForwardReason::LeaseExpired => SubmitOutcome::LeaseExpired(resources),
        ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => SubmitOutcome::Done(
            not_leader(forward.leader_id.map(|id| Member::from_raft_id(id).node)).into(),
        ),
    }
}

impl NotAppended {
    fn into_outcome(self) -> Outcome {
        Outcome::NotAppended(self)
    }
}
