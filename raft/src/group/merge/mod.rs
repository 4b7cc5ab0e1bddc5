//! Merges small batches into one entry if they arrive while an earlier batch is being replicated.
//!
//! They would share the next replication round anyway. As one batch they also share a write on the
//! leader, a frame on each disk and a batch header. This is the batching of a Kafka producer, done
//! on the leader for callers that send records one at a time.
//!
//! ```text
//!   nothing in flight ──▶ the batch is proposed immediately, unchanged
//!   else ──▶ it joins the open merge ──▶ proposed after the in-flight one (see `linger`), when full, or after WAIT_MAX
//! ```
//!
//! With a replication window of several requests, as many batches may be in flight as the window
//! sends back to back. A merge then waits no longer than the window's interval, and does not
//! linger.
//!
//! A merge is proposed only once. If it definitely did not enter the log, each of its batches is
//! proposed individually, so a rejection always applies to a single batch.

mod linger;

use super::proposal::{ProposalProgress, propose_alone, propose_once};
use super::state::Inner;
use crate::adapter::pipeline::Window;
use crate::{Acks, Appended, Outcome, Payload, Proposal};
use linger::Linger;
use protocol::batch::{BatchBuilder, Compression, RecordBatch};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use storage::planted;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

/// The largest merged batch: the default `batch.size` of Kafka's producers.
const MERGED_BYTES_MAX: usize = 16 << 10;
/// A batch counts as small if this many batches of its size fit into a merged batch.
const BATCHES_MIN: usize = 4;
/// The maximum time a merge waits for the previous one, which a slow disk or a lost quorum can
/// delay for seconds.
const WAIT_MAX: Duration = Duration::from_millis(25);

/// The merge state of one group.
pub(crate) struct Merger {
    /// One permit for each small batch or merge that may be in flight.
    in_flight: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    open: Option<OpenMerge>,
    /// The number of batches for which the open merge still lingers. The sender is dropped when the
    /// last one arrives.
    awaited: Option<(usize, oneshot::Sender<()>)>,
    linger: Linger,
    /// The number of permits in addition to the first.
    extra_permits: usize,
}

/// A merge that still accepts batches, and the channel to the task that proposes it.
struct OpenMerge {
    merge: Merge,
    sender: oneshot::Sender<Merge>,
}

#[derive(Default)]
struct Merge {
    records: BatchBuilder,
    waiters: Vec<Waiter>,
    progress: Arc<ProposalProgress>,
}

/// The proposer of one batch of a merge.
struct Waiter {
    /// The number of records in the merge that precede this batch.
    delta: u32,
    deadline: Instant,
    /// Receives `None` if the merge is definitely not in the log.
    reply: oneshot::Sender<Option<Outcome>>,
}

/// A proposal whose batch may be merged with others.
pub(crate) struct MergeableProposal<'a> {
    proposal: &'a Proposal,
    batch: &'a RecordBatch,
    merged_bytes_max: usize,
    deadline: Instant,
}

/// Whether a small batch is proposed on its own or as part of a merge.
enum MergeDecision<'a> {
    Alone(SemaphorePermit<'a>),
    Merged(oneshot::Receiver<Option<Outcome>>),
}

impl Default for Merger {
    fn default() -> Self {
        Self { in_flight: Semaphore::new(1), state: Mutex::default() }
    }
}

impl Merger {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a batch is checked before it is merged under this lock")
    }

    /// Returns a permit to the semaphore, unless the window has shrunk.
    fn release(&self, permit: SemaphorePermit<'_>, window: Window) {
        let extra_permits = &mut self.state().extra_permits;
        if *extra_permits > extra_permits_for(window) {
            *extra_permits -= 1;
            permit.forget();
        }
    }

    /// Starts counting the batches that arrive after a merge of `batches` batches that lasted
    /// `elapsed`. Returns a future that waits for the same number again, or `None` if lingering is
    /// not worthwhile.
    fn linger(&self, batches: usize, elapsed: Duration) -> Option<impl Future<Output = ()>> {
        let mut state = self.state();
        let duration = state.linger.duration_after(batches, elapsed, Instant::now())?;
        let (sender, all_arrived) = oneshot::channel();
        state.awaited = Some((batches, sender));
        Some(async move {
            let in_time = timeout(duration, all_arrived).await.is_ok();
            self.state().linger.record_result(in_time, Instant::now());
        })
    }
}

fn extra_permits_for(window: Window) -> usize {
    usize::try_from(window.burst() - 1).unwrap_or(0)
}

impl OpenMerge {
    /// Opens a merge. A separate task proposes it, because any of its proposers may be cancelled.
    fn new(group: &Arc<Inner>, merger: &Arc<Merger>) -> Self {
        let (sender, receiver) = oneshot::channel();
        group.tasks.spawn(run(Arc::clone(group), Arc::clone(merger), receiver));
        Self { merge: Merge::default(), sender }
    }

    fn close(self) {
        // If the task is gone, the process is shutting down, and the waiters see their channels
        // close.
        drop(self.sender.send(self.merge));
    }
}

impl Waiter {
    fn respond(self, merge_outcome: &Outcome) {
        let outcome = match merge_outcome {
            Outcome::Appended(merged) => {
                let base_offset = merged.base_offset.plus(u64::from(self.delta));
                Some(Outcome::Appended(Appended { base_offset, ..merged.clone() }))
            }
            Outcome::Unknown(_) => Some(merge_outcome.clone()),
            Outcome::NotAppended(_) => None,
        };
        // The proposer may have given up.
        drop(self.reply.send(outcome));
    }
}

impl<'a> MergeableProposal<'a> {
    /// Wraps `proposal` if it is small, unconditional, acknowledged by quorum, and has enough time
    /// left to wait for other batches.
    pub(crate) fn try_new(proposal: &'a Proposal, deadline: Instant) -> Option<Self> {
        let Payload::Batch(batch) = &proposal.payload else { return None };
        let merged_bytes_max = proposal.merged_bytes_max.min(MERGED_BYTES_MAX);
        let is_eligible = batch.is_mergeable()
            && BatchBuilder::merged_bytes_max(batch) <= merged_bytes_max / BATCHES_MIN
            && proposal.expected_end.is_none()
            && proposal.acks == Acks::Quorum
            && deadline > Instant::now() + 2 * WAIT_MAX;
        is_eligible.then_some(Self { proposal, batch, merged_bytes_max, deadline })
    }

    /// Proposes the batch and returns its outcome by the deadline.
    pub(crate) async fn propose(
        self,
        group: &Arc<Inner>,
        merger: &Arc<Merger>,
        progress: &ProposalProgress,
    ) -> Outcome {
        let in_flight = match self.join(group, merger, progress) {
            MergeDecision::Alone(permit) => Some(permit),
            MergeDecision::Merged(outcome) => match timeout_at(self.deadline, outcome).await {
                Ok(Ok(Some(outcome))) => return outcome,
                Ok(Ok(None)) => None,
                Ok(Err(_dropped)) => {
                    return Outcome::Unknown("the node stopped during the write".into());
                }
                Err(_elapsed) => return Outcome::Unknown("the deadline passed".into()),
            },
        };
        let outcome =
            propose_alone(group, self.proposal.clone(), None, self.deadline, progress).await;
        if let Some(permit) = in_flight {
            merger.release(permit, group.replica.window());
        }
        outcome
    }

    /// Adds the batch to the open merge, unless it may be proposed at once.
    fn join<'g>(
        &self,
        group: &Arc<Inner>,
        merger: &'g Arc<Merger>,
        progress: &ProposalProgress,
    ) -> MergeDecision<'g> {
        let wanted = extra_permits_for(group.replica.window());
        let State { open, awaited, extra_permits, .. } = &mut *merger.state();
        if wanted > *extra_permits {
            merger.in_flight.add_permits(wanted - std::mem::replace(extra_permits, wanted));
        }
        if open.is_none()
            && let Ok(permit) = merger.in_flight.try_acquire()
        {
            return MergeDecision::Alone(permit);
        }
        awaited.take_if(|(count, _)| {
            *count -= 1;
            *count == 0
        });
        let capacity = self.merged_bytes_max - BatchBuilder::merged_bytes_max(self.batch);
        if let Some(full) = open.take_if(|open| open.merge.records.len_bytes() > capacity) {
            full.close();
        }
        let OpenMerge { merge, .. } = open.get_or_insert_with(|| OpenMerge::new(group, merger));
        let mut delta = merge.records.record_count();
        if planted!(MergedOffsets) {
            delta = 0;
        }
        let (reply, receiver) = oneshot::channel();
        merge.records.merge(self.batch);
        merge.waiters.push(Waiter { delta, deadline: self.deadline, reply });
        progress.link_merge(&merge.progress);
        MergeDecision::Merged(receiver)
    }
}

/// Waits until the merge is due, proposes it, and sends the outcome to its proposers.
async fn run(group: Arc<Inner>, merger: Arc<Merger>, mut closed: oneshot::Receiver<Merge>) {
    let window = group.replica.window();
    let is_pipelined = window.requests > 1;
    let wait = if is_pipelined { window.interval.min(WAIT_MAX) } else { WAIT_MAX };
    let (merge, in_flight) = tokio::select! {
        biased;
        full = &mut closed => (full, None),
        permit = timeout(wait, merger.in_flight.acquire()) => {
            // If this merge became full just now, the next one is closed early.
            if let Some(open) = merger.state().open.take() {
                open.close();
            }
            (closed.await, permit.ok().and_then(Result::ok))
        }
    };
    let Merge { records, waiters, progress } = merge.expect("an open merge ends by being closed");
    let deadlines = || waiters.iter().map(|waiter| waiter.deadline);
    let (earliest, latest) = deadlines().min().zip(deadlines().max()).expect("a merge has a batch");
    let batch = records.finish(Compression::None);
    let started = Instant::now();
    let outcome = propose_once(&group, batch, earliest, latest, &progress).await;
    // Start counting before responding: the first caller may send its next batch before the last
    // caller gets its response.
    let may_linger = in_flight.is_some() && !is_pipelined;
    let linger = may_linger.then(|| merger.linger(waiters.len(), started.elapsed())).flatten();
    for waiter in waiters {
        waiter.respond(&outcome);
    }
    if let Some(linger) = linger {
        linger.await;
    }
    if let Some(permit) = in_flight {
        merger.release(permit, window);
    }
}
