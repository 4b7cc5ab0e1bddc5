//! The append path of a partition.
//!
//! A batch without a producer id goes straight to the log and takes no lock here. A batch with a producer id is claimed
//! first (see [`crate::producers::Ledger`]), and may have to wait:
//!
//! | claim result | waits for | result on timeout | result if leadership is lost |
//! |---|---|---|---|
//! | `Twin`: the same batch is in flight | the outcome of that batch | unknown | unknown |
//! | `After`: an earlier batch is not in the log yet | that batch to be appended | not appended | not appended |
//! | `Early`: the preceding batch is missing | its arrival, for [`GAP_PATIENCE`] | rejected | not appended |
//!
//! The wait for a missing batch starts only when all earlier batches that have arrived are in the log. Time that the
//! leader spends without a quorum therefore never turns a correct sequence into a gap.
//!
//! A rejection is definitive, so a replica returns one only after it has confirmed its leadership. A leader that was
//! deposed without knowing it may lack entries that the new leader has.

use super::Partition;
use crate::producers::{Change, Claim, Claimed, Ledger, Patience, Refusal};
use crate::stages::{self, Stage, propose};
use protocol::batch::{RecordBatch, Sequenced};
use raft::{
    Acks, NotAppended, Offset, Ordered, Outcome, Payload, Proposal, ProposalObserver, ReadRefused,
    Term,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// How long a batch waits for missing earlier batches. A producer's requests can use several connections and overtake
/// each other, but are not expected to arrive further apart than this.
const GAP_PATIENCE: Duration = Duration::from_millis(250);

/// A request to append one batch.
#[derive(Debug, Clone)]
pub struct BatchAppend {
    /// The batch to append.
    pub batch: RecordBatch,
    /// The acknowledgement level that the response waits for.
    pub acks: Acks,
    /// If set, the batch is appended only if its first record would get this offset.
    pub expected_end: Option<Offset>,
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
    Refused(Refusal),
}

impl From<NotAppended> for Receipt {
    fn from(why: NotAppended) -> Self {
        Self::Outcome(Outcome::NotAppended(why))
    }
}

impl Partition {
    /// Appends a batch that has no producer id. `observer` is notified when the batch is in the local log.
    pub async fn append(
        &self,
        append: BatchAppend,
        observer: Option<Arc<dyn ProposalObserver>>,
    ) -> Outcome {
        let deadline = append.deadline;
        let Some(observer) = observer else {
            return propose(&self.group, proposal(append), None, deadline).await;
        };
        match self.group.leading(deadline).await {
            Ok(term) => {
                let ordered = Ordered { term, observer };
                propose(&self.group, proposal(append), Some(ordered), deadline).await
            }
            Err(why) => Outcome::NotAppended(why),
        }
    }

    /// Appends a batch of an idempotent producer at most once and in sequence order. `producers` must be the producer
    /// state of this partition's state machine.
    pub async fn append_once(
        &self,
        append: BatchAppend,
        batch: Sequenced,
        producers: &Arc<Ledger>,
    ) -> Receipt {
        self.append_sequenced(append, batch, producers, None).await
    }

    /// Appends a batch of an idempotent producer at most once.
    ///
    /// A caller that passes `connection` submits batches one at a time: it holds back the next batch until `connection` is
    /// notified that the log has this one. A missing batch cannot arrive in the meantime, so a gap is rejected at once.
    pub(crate) async fn append_sequenced(
        &self,
        append: BatchAppend,
        batch: Sequenced,
        producers: &Arc<Ledger>,
        connection: Option<Arc<dyn ProposalObserver>>,
    ) -> Receipt {
        let deadline = append.deadline;
        let mut roles = self.group.watch_role();
        let initial = if connection.is_some() { Patience::Over } else { Patience::Left };
        let mut patience = initial;
        let mut gap_deadline = None;
        let mut confirmed = None;
        let mut twin = false;
        loop {
            roles.borrow_and_update();
            let term = match self.group.leading(deadline).await {
                Ok(term) => term,
                Err(_) if twin => return lost_twin(),
                Err(why) => return why.into(),
            };
            let claimed = producers.claim(term, &batch, patience);
            // The batch stops being a twin once the other copy is released or committed, or once a new term has made
            // the producer state exact.
            twin = match claimed {
                Claimed::Twin(_) => true,
                Claimed::Deposed => twin,
                Claimed::Mine(_)
                | Claimed::Duplicate(_)
                | Claimed::After(_)
                | Claimed::Early(_)
                | Claimed::Refused(_) => false,
            };
            let (mut change, until) = match claimed {
                Claimed::Mine(claim) => {
                    let observer = Arc::new(ClaimObserver { claim, connection });
                    let ordered = Ordered { term, observer };
                    let proposed = propose(&self.group, proposal(append), Some(ordered), deadline);
                    return Receipt::Outcome(proposed.await);
                }
                Claimed::Duplicate(base_offset) => return Receipt::Duplicate { base_offset, term },
                Claimed::Refused(why) if confirmed == Some(term) => return Receipt::Refused(why),
                Claimed::Refused(_) => {
                    if let Err(why) = self.confirm(deadline).await {
                        return why;
                    }
                    confirmed = Some(term);
                    continue;
                }
                Claimed::Deposed if twin => return lost_twin(),
                Claimed::Deposed => return NotAppended::NotLeader { leader: None }.into(),
                Claimed::Twin(change) | Claimed::After(change) => {
                    (patience, gap_deadline) = (initial, None);
                    (change, deadline)
                }
                Claimed::Early(change) => {
                    let until = gap_deadline.get_or_insert_with(|| Instant::now() + GAP_PATIENCE);
                    (change, deadline.min(*until))
                }
            };
            let _in_turn = stages::begin(Stage::Turn, Some(self.group.id()));
            tokio::select! {
                () = change.heard() => {}
                // A closed role channel means that the group is shutting down, which `leading` then reports.
                _ = roles.changed() => {}
                () = sleep_until(until) => {
                    patience = Patience::Over;
                    if Instant::now() >= deadline {
                        return late(twin);
                    }
                }
            }
            drop::<Change>(change);
        }
    }

    /// Appends batches of another log, the first at exactly the offset `begin`.
    pub async fn append_copied(
        &self,
        batches: Vec<RecordBatch>,
        begin: Offset,
        deadline: Instant,
    ) -> Outcome {
        self.group.propose_sequence(batches, begin, deadline).await
    }

    /// Confirms leadership, which rules out a newer leader with more recent producer state.
    async fn confirm(&self, deadline: Instant) -> Result<(), Receipt> {
        let Err(refused) = self.group.linearize(deadline).await else { return Ok(()) };
        Err(match refused {
            ReadRefused::NotLeader { leader } => NotAppended::NotLeader { leader },
            ReadRefused::TimedOut => NotAppended::NotLeader { leader: None },
            ReadRefused::Broken(why) => NotAppended::Broken(why),
        }
        .into())
    }
}

/// Reports the progress of a proposal to the producer's claim and to the connection that submitted it.
struct ClaimObserver {
    claim: Arc<Claim>,
    connection: Option<Arc<dyn ProposalObserver>>,
}

impl ProposalObserver for ClaimObserver {
    fn submitted(&self) {
        self.claim.submitted();
        self.connection.iter().for_each(|connection| connection.submitted());
    }

    fn placed(&self, base_offset: Offset) {
        // The claim comes first, because notifying the connection starts the next batch.
        self.claim.placed(base_offset);
        self.connection.iter().for_each(|connection| connection.placed(base_offset));
    }
}

fn proposal(append: BatchAppend) -> Proposal {
    let BatchAppend { batch, acks, expected_end, batch_bytes_max, .. } = append;
    Proposal {
        payload: Payload::Batch(batch),
        acks,
        expected_end,
        merged_bytes_max: batch_bytes_max,
    }
}

/// Returns the result for an append whose deadline passed while it was waiting.
fn late(twin: bool) -> Receipt {
    if twin {
        let why = "the deadline passed before an earlier copy of this batch was committed";
        return Receipt::Outcome(Outcome::Unknown(why.into()));
    }
    NotAppended::NotLeader { leader: None }.into()
}

/// Returns an unknown outcome: this copy of the batch is not in the log, but an earlier copy may be.
fn lost_twin() -> Receipt {
    let why = "leadership was lost before an earlier copy of this batch was committed";
    Receipt::Outcome(Outcome::Unknown(why.into()))
}
