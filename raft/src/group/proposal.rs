//! Admits proposals to the inbox of their group. The usual proposal finds everything available and
//! never waits here. Any failure here is definite; `outcome` has the meaning of each result.

use super::append_lock::{AppendLockGuard, Condition};
use super::inbox::{Admitted, Content};
use super::outcome::{Acks, NotAppended, Outcome};
use super::round;
use super::state::{GroupHealth, Inner};
use super::ticket::{ProposalObserver, Queued, Ticket};
use crate::Role;
use crate::adapter::applied::trim_payload;
use crate::followers::FollowerObserver;
use bytes::Bytes;
use protocol::batch::RecordBatch;
use std::sync::Arc;
use std::time::Duration;
use storage::{EntryKind, Offset, Term, planted};
use tokio::time::{Instant, timeout_at};

/// The maximum delay between heartbeats while a proposal waits for the leader's lease (its group
/// was quiescent, or its followers have stalled).
const LEASE_RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The largest batch that waits for a round in flight. A producer with a backlog has only a few
/// such batches in flight, and they should overlap.
const HELD_BATCH_BYTES_MAX: usize = 32 << 10;
/// The largest replication window that the queues of an overloaded node can cause on a fast
/// network.
const OVERLOAD_WINDOW_MAX: u32 = 4;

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

/// The constraints that order a proposal relative to other proposals of the upper layer.
pub struct Ordered {
    /// Append only in this term, because the state from which the order was derived is valid only
    /// within it.
    pub term: Term,
    /// The observer of the proposal. The next proposal in the order may be made only after this one
    /// is queued or placed. Until then, it may still be rejected while a later one is accepted.
    pub observer: Arc<dyn ProposalObserver>,
}

/// A proposal before its admission.
pub(super) struct Request {
    content: Content,
    acks: Acks,
    expected_end: Option<Offset>,
    term: Option<Term>,
    observer: Option<Arc<dyn ProposalObserver>>,
    follower_observer: Option<Arc<dyn FollowerObserver>>,
    condition: Option<Arc<dyn Condition>>,
}

impl Request {
    pub(super) fn new(
        proposal: Proposal,
        ordered: Option<Ordered>,
        follower_observer: Option<Arc<dyn FollowerObserver>>,
    ) -> Self {
        let Proposal { payload, acks, expected_end, merged_bytes_max } = proposal;
        // An observed proposal is never merged, because an observer tracks a whole entry.
        let is_observed = ordered.is_some() || follower_observer.is_some();
        let may_merge = !is_observed && expected_end.is_none() && acks == Acks::Quorum;
        let content = match payload {
            Payload::Batch(batch) => {
                Content::Batch(batch, if may_merge { merged_bytes_max } else { 0 })
            }
            Payload::Command(command) => Content::Other(EntryKind::Command, command),
            Payload::Trim(offset) => Content::Other(EntryKind::Trim, trim_payload(offset)),
        };
        let (term, observer) = ordered.map(|ordered| (ordered.term, ordered.observer)).unzip();
        Self { content, acks, expected_end, term, observer, follower_observer, condition: None }
    }

    pub(super) fn with_condition(self, condition: Option<Arc<dyn Condition>>) -> Self {
        Self { condition, ..self }
    }

    /// Creates the request for a [pack or an index of packs](storage::pack) in `term`.
    pub(super) fn packed(payload: Bytes, term: Term) -> Self {
        Self {
            content: Content::Other(EntryKind::Trim, payload),
            acks: Acks::Quorum,
            expected_end: None,
            term: Some(term),
            observer: None,
            follower_observer: None,
            condition: None,
        }
    }
}

/// Admits a proposal and adds it to the inbox.
pub(super) async fn enqueue(
    group: &Arc<Inner>,
    request: Request,
    deadline: Instant,
) -> Result<Queued, NotAppended> {
    let Request {
        content,
        mut acks,
        expected_end,
        term: mut required,
        observer,
        follower_observer,
        condition,
    } = request;
    let first_term = leading_term(group, deadline).await?;
    let budget = group.proposal_budget.take(content.payload().len(), deadline).await?;
    let lock = match (&content, expected_end) {
        (_, Some(_)) => {
            Some(AppendLockGuard::Exclusive(Box::pin(group.append_lock.exclusive(deadline)).await?))
        }
        (Content::Batch(..), None) => Some(match condition {
            None => group.append_lock.shared(deadline).await?,
            Some(condition) => {
                // Require the current term, because another leader could append after the condition
                // is checked, but only in a later term.
                required.get_or_insert(first_term);
                Box::pin(lock_if(group, &*condition, deadline)).await?
            }
        }),
        (Content::Other(..), None) => {
            if group.command_lock.try_read().is_err() {
                let released = Box::pin(timeout_at(deadline, group.command_lock.read())).await;
                drop(released.map_err(|_elapsed| NotAppended::Busy)?);
            }
            None
        }
    };
    // Read the term before checking the log end offset. If another leader appends after the check,
    // the term changes and the core rejects the proposal.
    let term = leading_term(group, deadline).await?;
    if let Some(expected) = expected_end {
        check_log_end(group, expected)?;
    }
    if required.is_some_and(|required| required != term) {
        return Err(NotAppended::NotLeader { leader: None });
    }
    require_lease(group, term, deadline).await?;
    let may_be_held = acks == Acks::Quorum && may_be_held(group, &content);
    if planted!(AckOnLeaderAlone) && content.kind() == EntryKind::Data {
        acks = Acks::Leader;
    }
    let admitted = Admitted {
        content,
        may_be_held,
        ticket: Arc::new(Ticket::new(acks)),
        observer,
        follower_observer,
        _budget: budget,
        _lock: lock,
    };
    Ok(round::enqueue(group, term, admitted))
}

/// Returns whether a proposal gains more from sharing a round than it loses by waiting for one.
fn may_be_held(group: &Inner, content: &Content) -> bool {
    let Content::Batch(batch, _) = content else { return false };
    if batch.is_control() || batch.bytes().len() > HELD_BATCH_BYTES_MAX {
        return false;
    }
    // Hold a proposal only on a fast network. A larger window means that rounds spend their time in
    // transit, so the next round need not wait.
    let window = group.replica.window().requests;
    window == 1 || (window <= OVERLOAD_WINDOW_MAX && group.pacer.is_busy())
}

/// Proposes `batches` contiguously, starting at exactly the offset `base_offset`. Returns once all
/// are committed, or returns the outcome of the first batch that was not. Batches before that one
/// may have been appended.
pub(super) async fn propose_sequence(
    group: &Arc<Inner>,
    batches: Vec<RecordBatch>,
    base_offset: Offset,
    deadline: Instant,
) -> Outcome {
    let mut queued = Vec::with_capacity(batches.len());
    let admission = async {
        leading_term(group, deadline).await?;
        let lock = group.append_lock.exclusive(deadline).await?;
        let term = leading_term(group, deadline).await?;
        if !planted!(CopyUnchecked) {
            check_log_end(group, base_offset)?;
        }
        require_lease(group, term, deadline).await?;
        for batch in batches {
            let budget = group.proposal_budget.take(batch.bytes().len(), deadline).await?;
            let admitted = Admitted {
                content: Content::Batch(batch, 0),
                may_be_held: false,
                ticket: Arc::new(Ticket::new(Acks::Quorum)),
                observer: None,
                follower_observer: None,
                _budget: budget,
                _lock: Some(AppendLockGuard::Exclusive(Arc::clone(&lock))),
            };
            queued.push(round::enqueue(group, term, admitted));
        }
        Ok(())
    };
    let mut result = admission.await.err().map(Outcome::NotAppended);
    let is_admitted = result.is_none();
    for batch in queued {
        match batch.wait(deadline).await {
            appended @ Outcome::Appended(_) if is_admitted => result = Some(appended),
            Outcome::Appended(_) => {}
            failure @ (Outcome::NotAppended(_) | Outcome::Unknown(_)) => return failure,
        }
    }
    result.expect("a sequence has a batch")
}

/// Holds back new proposals while `command` is computed, and adds it to the inbox before them.
pub(super) async fn propose_when_idle(
    group: &Arc<Inner>,
    command: impl Future<Output = Result<Vec<u8>, NotAppended>>,
    deadline: Instant,
) -> Result<Queued, NotAppended> {
    let term = leading_term(group, deadline).await?;
    let busy = |_elapsed| NotAppended::Busy;
    let lock = group.append_lock.exclusive(deadline).await?;
    let _commands = timeout_at(deadline, group.command_lock.write()).await.map_err(busy)?;
    let command = timeout_at(deadline, command).await.map_err(busy)??;
    let budget = group.proposal_budget.take(command.len(), deadline).await?;
    require_lease(group, term, deadline).await?;
    let admitted = Admitted {
        content: Content::Other(EntryKind::Command, command.into()),
        may_be_held: false,
        ticket: Arc::new(Ticket::new(Acks::Quorum)),
        observer: None,
        follower_observer: None,
        _budget: budget,
        _lock: Some(AppendLockGuard::Exclusive(lock)),
    };
    Ok(round::enqueue(group, term, admitted))
}

/// Returns the term in which this replica is leader. Waits while it is elected but not ready to
/// serve.
pub(super) async fn leading_term(group: &Inner, deadline: Instant) -> Result<Term, NotAppended> {
    if let GroupHealth::Broken(reason) = group.health() {
        return Err(NotAppended::Broken(reason));
    }
    if group.closing.is_cancelled() {
        return Err(NotAppended::ShuttingDown);
    }
    let mut role = *group.role.borrow();
    if matches!(role, Role::Taking { .. }) {
        role = Box::pin(settled_role(group, deadline)).await?;
    }
    match role {
        Role::Leading { term } => Ok(term),
        Role::Following { leader, .. } => Err(NotAppended::NotLeader { leader }),
        Role::Electing { .. } | Role::Taking { .. } => Err(NotAppended::NotLeader { leader: None }),
    }
}

async fn settled_role(group: &Inner, deadline: Instant) -> Result<Role, NotAppended> {
    let mut roles = group.role.subscribe();
    let settled = roles.wait_for(|role| !matches!(role, Role::Taking { .. }));
    match timeout_at(deadline, settled).await {
        Ok(Ok(role)) => Ok(*role),
        Ok(Err(_closed)) => Err(NotAppended::ShuttingDown),
        Err(_elapsed) => Err(NotAppended::NotLeader { leader: None }),
    }
}

/// Waits until the core would accept a write. A proposal cannot leave the inbox again, so this is
/// the last point at which a leader without a quorum can give a definite answer.
async fn require_lease(group: &Inner, term: Term, deadline: Instant) -> Result<(), NotAppended> {
    group.liveness.quiescence.mark_active();
    while !group.is_writable() {
        if let Some(reason) = group.inbox.lock().refusal(term) {
            return Err(reason);
        }
        if leading_term(group, deadline).await? != term || Instant::now() >= deadline {
            return Err(NotAppended::NotLeader { leader: None });
        }
        // A heartbeat that a quorum acknowledges renews the lease.
        group.liveness.send_heartbeat();
        Box::pin(group.wait_for_lease(deadline.min(Instant::now() + LEASE_RETRY_INTERVAL))).await;
    }
    Ok(())
}

/// Acquires the append lock for a conditional batch. Fails with `Busy` unless the condition holds.
async fn lock_if(
    group: &Inner,
    condition: &dyn Condition,
    deadline: Instant,
) -> Result<AppendLockGuard, NotAppended> {
    let joint = group.append_lock.joint(deadline).await?;
    let guard = timeout_at(deadline, condition.check()).await.ok().flatten();
    Ok(AppendLockGuard::Conditional(joint, guard.ok_or(NotAppended::Busy)?))
}

fn check_log_end(group: &Inner, expected: Offset) -> Result<(), NotAppended> {
    let end = group.log.state().next_offset;
    if end == expected { Ok(()) } else { Err(NotAppended::Conflict { end }) }
}
