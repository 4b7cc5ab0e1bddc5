//! The way of a batch into the partition's log.
//!
//! A batch without a producer goes straight to the log, past any lock of ours. One with a producer is claimed first, see
//! [`crate::producers::Ledger`]; what it waits for meanwhile:
//!
//! | claim | waits for | and at the deadline | and when leadership is lost |
//! |---|---|---|---|
//! | twin: the same batch is on its way | its fate, which is ours | unknown | unknown |
//! | after: an earlier batch is not in the log yet | that batch to be appended | not appended | not appended |
//! | early: the one before is missing | its coming, [`GAP_PATIENCE`] | refused | not appended |
//!
//! The wait for a missing batch starts only when all earlier batches that have arrived are in the log. Time that the
//! leader spends without a quorum therefore never turns a correct sequence into a gap.
//!
//! A refusal is definite, so it is given only by a replica that has confirmed that it leads: one that
//! was deposed without knowing may lack what the new leader's log has.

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

/// How long a batch waits for those before it. Requests of one producer come over several connections and
/// may overtake each other; they are then this far apart, not more.
const GAP_PATIENCE: Duration = Duration::from_millis(250);

/// A batch to append.
#[derive(Debug, Clone)]
pub struct BatchAppend {
    /// The batch to append.
    pub batch: RecordBatch,
    /// When it is answered.
    pub acks: Acks,
    /// Only if the next record would get this offset.
    pub expected_end: Option<Offset>,
    /// The topic's `max.message.bytes`, which also holds for a batch that is merged from small ones.
    pub batch_bytes_max: usize,
    /// When the outcome is unknown if there is none yet.
    pub deadline: Instant,
}

/// What became of it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Receipt {
    /// As the log says.
    Outcome(Outcome),
    /// Its producer had it appended before: it is committed.
    Duplicate {
        /// The offset of its first record, from back then.
        base_offset: Offset,
        /// The term in which that was found.
        term: Term,
    },
    /// Its producer's sequence does not allow it: not appended.
    Refused(Refusal),
}

impl From<NotAppended> for Receipt {
    fn from(why: NotAppended) -> Self {
        Self::Outcome(Outcome::NotAppended(why))
    }
}

impl Partition {
    /// Appends a batch without a producer; `observer` hears when the log has it.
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

    /// Appends a batch of an idempotent producer, at most once, and in its order; `producers` are those
    /// of this partition's machine.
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
            // Once the twin is released, or committed, or its term over and ours exact, it is none.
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
                // Failing to hear of roles means that the group is closing: `leading` says so.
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

    /// Makes sure that no other replica leads that may know more.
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

/// The deadline passed in waiting.
fn late(twin: bool) -> Receipt {
    if twin {
        let why = "the deadline passed; the same batch came before and is not committed yet";
        return Receipt::Outcome(Outcome::Unknown(why.into()));
    }
    NotAppended::NotLeader { leader: None }.into()
}

/// This copy is not in the log, but another may be.
fn lost_twin() -> Receipt {
    let why = "leadership was lost before the same batch, which came before, was committed";
    Receipt::Outcome(Outcome::Unknown(why.into()))
}
