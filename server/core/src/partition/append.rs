//! The append path of a partition.
//!
//! A batch without a producer id goes straight to the log and takes no lock here. A batch with a
//! producer id is claimed first (see [`crate::producers::ProducerStateManager`]), and may have to
//! wait:
//!
//! | claim result | waits for | result on timeout | result if leadership is lost |
//! |---|---|---|---|
//! | `Twin`: the same batch is in flight | the outcome of that batch | unknown | unknown |
//! | `After`: an earlier batch is not admitted yet | its admission | not appended | not appended |
//! | `Early`: the preceding batch is missing | its arrival, for [`GAP_TIMEOUT`] | rejected | not appended |
//!
//! The wait for a missing batch starts only when all earlier batches that have arrived are
//! admitted. Time that the leader spends without a quorum therefore never turns a correct sequence
//! into a gap.
//!
//! A rejection is definitive, so a replica returns one only after it has confirmed its leadership.
//! A leader that was deposed without knowing it may lack entries that the new leader has.

use super::Partition;
use super::key_check::KeyCheck;
use super::machine::Entry;
use crate::producers::{
    Claim, ClaimResult, GapWait, IdempotencyClaim, ProducerChange, ProducerStateManager,
    SequenceRejection,
};
use crate::stages::{self, Stage, TimedProposal, enqueue};
use protocol::batch::{RecordBatch, Sequenced};
use raft::{
    Acks, Condition, NotAppended, Offset, Ordered, Outcome, Payload, Proposal, ProposalObserver,
    ReadRefused, Term,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How long a batch waits for missing earlier batches. A producer's requests can use several
/// connections and overtake each other, but are not expected to arrive further apart than this.
const GAP_TIMEOUT: Duration = Duration::from_millis(250);

/// A request to append one batch.
#[derive(Debug, Clone)]
pub struct BatchAppend {
    /// The batch to append.
    pub batch: RecordBatch,
    /// The acknowledgement level that the response waits for.
    pub acks: Acks,
    /// If set, the batch is appended only if its first record would get this offset.
    pub expected_end: Option<Offset>,
    /// If set, the batch is appended only if these conditions on keys hold.
    pub check: Option<Arc<KeyCheck>>,
    /// The topic's `max.message.bytes`, which also limits a batch that is merged from smaller ones.
    pub batch_bytes_max: usize,
    /// The time after which a pending append is reported with an unknown outcome.
    pub deadline: Instant,
}

/// The result of an idempotent append.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Receipt {
    /// The outcome of proposing the batch to the log.
    Outcome(Outcome),
    /// The batch is a retry of one that is already committed.
    Duplicate {
        /// The offset that the first record was originally assigned.
        base_offset: Offset,
        /// The term in which the duplicate was detected.
        term: Term,
    },
    /// The batch was not appended because it conflicts with the producer's state.
    Refused(SequenceRejection),
}

impl From<NotAppended> for Receipt {
    fn from(reason: NotAppended) -> Self {
        Self::Outcome(Outcome::NotAppended(reason))
    }
}

/// How a caller orders its batches.
#[derive(Clone, Default)]
pub struct Submitter {
    /// Whether the caller starts a batch only after the previous one has its position. A missing
    /// batch cannot arrive in the meantime, so a gap is rejected at once. Its batches are not
    /// merged.
    is_in_order: bool,
    /// The only term in which its batches with a producer id may be appended.
    term: Option<Term>,
    pub(super) observer: Option<Arc<dyn ProposalObserver>>,
}

impl Submitter {
    /// A caller that waits for each batch to be started.
    pub const IN_ORDER: Self = Self { is_in_order: true, term: None, observer: None };

    /// A caller that waits for each batch to be started, and whose batches have different producer
    /// ids. Within one term, a batch enters the log only if all that were queued before it do.
    pub fn in_term(term: Term) -> Self {
        Self { is_in_order: true, term: Some(term), observer: None }
    }

    /// A caller that holds back its next batch until `observer` is notified, if it has one.
    pub fn observed_by(observer: Option<Arc<dyn ProposalObserver>>) -> Self {
        Self { is_in_order: observer.is_some(), term: None, observer }
    }

    pub fn is_in_order(&self) -> bool {
        self.is_in_order
    }
}

/// An append that has its position in the order of the log, or needs none.
pub enum Started {
    Queued(TimedProposal),
    Finished(Receipt),
}

impl Started {
    /// Returns the receipt no later than `deadline`.
    pub async fn wait(self, deadline: Instant) -> Receipt {
        match self {
            Self::Queued(proposal) => Receipt::Outcome(proposal.queued().wait(deadline).await),
            Self::Finished(receipt) => receipt,
        }
    }

    /// Returns the receipt now. The outcome of an unfinished proposal is unknown.
    pub fn into_receipt(self) -> Receipt {
        match self {
            Self::Queued(proposal) => Receipt::Outcome(proposal.queued().take_outcome()),
            Self::Finished(receipt) => receipt,
        }
    }
}

impl From<Result<TimedProposal, NotAppended>> for Started {
    fn from(admission: Result<TimedProposal, NotAppended>) -> Self {
        admission.map_or_else(|reason| Self::Finished(reason.into()), Self::Queued)
    }
}

impl Partition {
    /// Appends a batch that has no producer id. `observer` is notified when the batch is in the
    /// local log.
    pub async fn append(
        &self,
        append: BatchAppend,
        observer: Option<Arc<dyn ProposalObserver>>,
    ) -> Outcome {
        let deadline = append.deadline;
        match self.start_append(append, Submitter::observed_by(observer)).await {
            Ok(proposal) => proposal.queued().wait(deadline).await,
            Err(reason) => Outcome::NotAppended(reason),
        }
    }

    /// Starts [`Partition::append`], and returns once the batch has its position.
    pub async fn start_append(
        &self,
        append: BatchAppend,
        submitter: Submitter,
    ) -> Result<TimedProposal, NotAppended> {
        let deadline = append.deadline;
        let ordered = match submitter.observer {
            Some(observer) => Some(Ordered { term: self.group.leading(deadline).await?, observer }),
            None => None,
        };
        let (mut proposal, condition) = proposal(append);
        if submitter.is_in_order {
            proposal.merged_bytes_max = 0;
        }
        enqueue(&self.group, proposal, condition, ordered, deadline).await
    }

    /// Starts to append a batch of an idempotent producer at most once, and returns once the batch
    /// has its position. `producers` must be the producer state of this partition's state machine.
    ///
    /// A `submitter` that is in order holds back its next batch until the log has this one. A
    /// missing batch cannot arrive in the meantime, so a gap is rejected at once. If
    /// `required_term` is set, the batch is appended in no other term.
    pub async fn start_sequenced(
        &self,
        append: BatchAppend,
        batch: Sequenced,
        producers: &Arc<ProducerStateManager>,
        submitter: Submitter,
        required_term: Option<Term>,
    ) -> Started {
        let deadline = append.deadline;
        let required_term = required_term.or(submitter.term);
        let gap_wait = if submitter.is_in_order { GapWait::Over } else { GapWait::Left };
        let term =
            self.leader_term().ok().filter(|term| required_term.is_none_or(|it| it == *term));
        let claimed = term.map(|term| (term, producers.claim(term, &batch, gap_wait)));
        let (term, claim) = if let Some((term, ClaimResult::Mine(claim))) = claimed {
            (term, claim)
        } else {
            drop(claimed);
            // Boxed, because the usual batch is the next of its producer and never gets here.
            let claimed = self.await_claim(&batch, producers, gap_wait, required_term, deadline);
            match Box::pin(claimed).await {
                Ok(claimed) => claimed,
                Err(receipt) => return Started::Finished(receipt),
            }
        };
        let observer: Arc<dyn ProposalObserver> = match submitter.observer {
            Some(connection) => Arc::new(ClaimObserver { claim, connection }),
            None => claim,
        };
        let (proposal, condition) = proposal(append);
        enqueue(&self.group, proposal, condition, Some(Ordered { term, observer }), deadline)
            .await
            .into()
    }

    /// Reserves an idempotency key, unless a request has it already. The receipt has no offset.
    pub async fn claim_key(
        &self,
        key: IdempotencyClaim,
        producers: &Arc<ProducerStateManager>,
        deadline: Instant,
    ) -> Receipt {
        match self.await_claim(&key.as_batch(), producers, GapWait::Over, None, deadline).await {
            Ok((term, observer)) => {
                let proposal =
                    Proposal::command(storage::codec::encode(&Entry::ClaimIdempotencyKey(key)));
                let ordered = Some(Ordered { term, observer });
                Receipt::Outcome(stages::propose(&self.group, proposal, ordered, deadline).await)
            }
            Err(receipt) => receipt,
        }
    }

    /// Waits as the module documentation describes. Returns the receipt if the batch must not be
    /// proposed.
    async fn await_claim(
        &self,
        batch: &Sequenced,
        producers: &Arc<ProducerStateManager>,
        initial: GapWait,
        required_term: Option<Term>,
        deadline: Instant,
    ) -> Result<(Term, Arc<Claim>), Receipt> {
        let mut roles = self.group.watch_role();
        let mut gap_wait = initial;
        let mut gap_deadline = None;
        let mut confirmed_term = None;
        let mut is_twin = false;
        loop {
            roles.borrow_and_update();
            let term = match self.leading_in(required_term, deadline).await {
                Ok(term) => term,
                Err(_) if is_twin => return Err(twin_outcome_unknown()),
                Err(reason) => return Err(reason.into()),
            };
            let claimed = producers.claim(term, batch, gap_wait);
            // The batch stops being a twin once the other copy is released or committed, or once a
            // new term has made the producer state exact.
            is_twin = match claimed {
                ClaimResult::Twin(_) => true,
                ClaimResult::Deposed => is_twin,
                ClaimResult::Mine(_)
                | ClaimResult::Duplicate(_)
                | ClaimResult::After(_)
                | ClaimResult::Early(_)
                | ClaimResult::Refused(_)
                | ClaimResult::Unchecked => false,
            };
            let (mut change, until) = match claimed {
                ClaimResult::Mine(claim) => return Ok((term, claim)),
                ClaimResult::Duplicate(base_offset) => {
                    return Err(Receipt::Duplicate { base_offset, term });
                }
                ClaimResult::Refused(reason) if confirmed_term == Some(term) => {
                    return Err(Receipt::Refused(reason));
                }
                ClaimResult::Refused(_) => {
                    self.confirm_leadership(deadline).await?;
                    confirmed_term = Some(term);
                    continue;
                }
                ClaimResult::Unchecked => return Err(NotAppended::Busy.into()),
                ClaimResult::Deposed if is_twin => return Err(twin_outcome_unknown()),
                ClaimResult::Deposed => return Err(NotAppended::NotLeader { leader: None }.into()),
                ClaimResult::Twin(change) | ClaimResult::After(change) => {
                    gap_wait = initial;
                    gap_deadline = None;
                    (change, deadline)
                }
                ClaimResult::Early(change) => {
                    let until = gap_deadline.get_or_insert_with(|| Instant::now() + GAP_TIMEOUT);
                    (change, deadline.min(*until))
                }
            };
            let _queue_stage = stages::begin(Stage::Turn, Some(self.group.id()));
            tokio::select! {
                () = change.changed() => {}
                // A closed role channel means that the group is shutting down, which `leading` then
                // reports.
                _ = roles.changed() => {}
                () = sleep_until(until) => {
                    gap_wait = GapWait::Over;
                    if Instant::now() >= deadline {
                        return Err(timed_out(is_twin));
                    }
                }
            }
            drop::<ProducerChange>(change);
        }
    }

    /// Appends batches of another log, the first at exactly the offset `base_offset`.
    pub async fn append_copied(
        &self,
        batches: Vec<RecordBatch>,
        base_offset: Offset,
        deadline: Instant,
    ) -> Outcome {
        self.group.propose_sequence(batches, base_offset, deadline).await
    }

    /// Returns the term that this replica leads, which must be `required` if that is set.
    async fn leading_in(
        &self,
        required: Option<Term>,
        deadline: Instant,
    ) -> Result<Term, NotAppended> {
        let term = self.group.leading(deadline).await?;
        if required.is_some_and(|required| required != term) {
            return Err(NotAppended::NotLeader { leader: None });
        }
        Ok(term)
    }

    /// Confirms leadership, which rules out a newer leader with more recent producer state.
    async fn confirm_leadership(&self, deadline: Instant) -> Result<(), Receipt> {
        let Err(error) = self.group.linearize(deadline).await else { return Ok(()) };
        Err(match error {
            ReadRefused::NotLeader { leader } => NotAppended::NotLeader { leader },
            ReadRefused::TimedOut => NotAppended::NotLeader { leader: None },
            ReadRefused::Broken(reason) => NotAppended::Broken(reason),
        }
        .into())
    }
}

/// Reports the progress of a proposal to the producer's claim and to the connection that submitted
/// it.
struct ClaimObserver {
    claim: Arc<Claim>,
    connection: Arc<dyn ProposalObserver>,
}

// Each method updates the claim first, because notifying the connection starts the next batch.
impl ProposalObserver for ClaimObserver {
    fn queued(&self) {
        self.claim.queued();
        self.connection.queued();
    }

    fn submitted(&self) {
        self.claim.submitted();
        self.connection.submitted();
    }

    fn placed(&self, base_offset: Offset) {
        self.claim.placed(base_offset);
        self.connection.placed(base_offset);
    }
}

fn proposal(append: BatchAppend) -> (Proposal, Option<Arc<dyn Condition>>) {
    let BatchAppend { batch, acks, expected_end, check, batch_bytes_max, .. } = append;
    let payload = Payload::Batch(batch);
    let proposal = Proposal { payload, acks, expected_end, merged_bytes_max: batch_bytes_max };
    (proposal, check.map(|check| -> Arc<dyn Condition> { check }))
}

/// Returns the result for an append whose deadline passed while it was waiting.
fn timed_out(is_twin: bool) -> Receipt {
    if is_twin {
        let reason = "the deadline passed before an earlier copy of this batch was committed";
        return Receipt::Outcome(Outcome::Unknown(reason.into()));
    }
    NotAppended::NotLeader { leader: None }.into()
}

/// Returns an unknown outcome: this copy of the batch is not in the log, but an earlier copy may
/// be.
fn twin_outcome_unknown() -> Receipt {
    let reason = "leadership was lost before an earlier copy of this batch was committed";
    Receipt::Outcome(Outcome::Unknown(reason.into()))
}
