//! Passes the proposals of the [inbox](super::inbox) to the Raft core in rounds, and determines
//! their outcomes.
//!
//! No task drives this. A round is started by whoever makes it due: a proposer, the log store when
//! it has placed the previous round, or the state machine when it has applied it.

use super::ending::{Ending, Observed, Rejection};
use super::inbox::{Admitted, Inbox, Rejected, Taken};
use super::merge::{self, RoundEntry};
use super::outcome::{Appended, Outcome};
use super::state::Inner;
use super::ticket::Queued;
use crate::Member;
use crate::adapter::config::{ApplyResult, ProposedData, Types, position};
use crate::adapter::local_write::{AppendObserver, Completion, ResultObserver};
use crate::pacer::{Wait, Wave};
use futures::FutureExt;
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader};
use openraft::raft::ClientWriteResult;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};
use storage::{Header, Index, Term};
use tokio::runtime::Handle;
use tokio::task::coop::unconstrained;
use tokio::time::{sleep, timeout};

/// The least time before a round that found the lease expired is submitted again.
const RETRY_DELAY: Duration = Duration::from_millis(1);
/// The delay of a round under [forced pacing](crate::Node::force_pacing).
const FORCED_DELAY: Duration = Duration::from_millis(10);

/// Adds a proposal to the inbox, and starts a round if one is due.
pub(super) fn enqueue(group: &Arc<Inner>, term: Term, proposal: Admitted) -> Queued {
    let (observer, ticket) = (proposal.observer.clone(), Arc::clone(&proposal.ticket));
    let may_be_held = proposal.may_be_held;
    if may_be_held {
        group.pacer.record_batch();
    }
    let mut inbox = group.inbox.lock();
    let is_refused = inbox.refusal(term).is_some();
    let rejected = inbox.push(term, proposal);
    let taken = take(group, &mut inbox);
    let ahead = if taken.is_none() && !is_refused { inbox.ahead() } else { None };
    drop(inbox);
    if let Some(observer) = observer.filter(|_| !is_refused) {
        observer.queued();
    }
    rejected.into_iter().for_each(Rejected::report);
    match taken {
        Some(taken) => start(group, taken),
        None if may_be_held && !is_refused => group.counters.paced_proposals.increment(),
        // Other proposals are not counted as paced, because they wait at most for the core's queue.
        None => {}
    }
    Queued { ticket, ahead }
}

fn take(group: &Arc<Inner>, inbox: &mut Inbox) -> Option<Taken> {
    let mut gathering = group.gathering.lock();
    let waiting = inbox.waiting();
    if gathering.is_complete(waiting) {
        gathering.end(waiting);
        inbox.unpark();
    }
    inbox.take(|| {
        if group.pacer.park(|| Arc::downgrade(group)) {
            return true;
        }
        !group.pacer.has_recent_waves()
            && gathering.begin(waiting).map(|wait| release_after(group, wait)).is_some()
    })
}

/// Releases a group that is parked for a burst, unless the burst is complete in time.
fn release_after(group: &Arc<Inner>, Wait { limit, ended }: Wait) {
    let parked = Arc::downgrade(group);
    spawn(group, async move {
        if timeout(limit, ended).await.is_err() {
            release(&parked);
        }
    });
}

/// Starts the round of a parked group.
pub(crate) fn release(group: &Weak<Inner>) {
    let Some(group) = group.upgrade() else { return };
    let taken = {
        let mut inbox = group.inbox.lock();
        group.gathering.lock().end(inbox.waiting());
        inbox.unpark();
        inbox.take(|| false)
    };
    if let Some(taken) = taken {
        start(&group, taken);
    }
}

fn start(group: &Arc<Inner>, taken: Taken) {
    if !group.forced_pacing.delays_next() {
        return submit(group, taken);
    }
    group.counters.paced_proposals.increment();
    submit_after(group, taken, async { sleep(FORCED_DELAY).await });
}

/// Submits a round once `ready` has completed, or the group has closed.
fn submit_after(
    group: &Arc<Inner>,
    taken: Taken,
    ready: impl Future<Output = ()> + Send + 'static,
) {
    let owned = Arc::clone(group);
    spawn(group, async move {
        owned.closing.run_until_cancelled(ready).await;
        submit(&owned, taken);
    });
}

fn submit(group: &Arc<Inner>, taken: Taken) {
    let term = taken.term;
    let entries = merge::entries(&taken.proposals);
    let round = Arc::new(Round {
        group: Arc::clone(group),
        unfinished: AtomicUsize::new(entries.len()),
        entries,
        wave: taken.holds_others.then(|| group.pacer.begin_round(taken.proposals.len())),
        taken,
        began: tokio::time::Instant::now(),
        is_submitted: AtomicBool::new(false),
        rejection: OnceLock::new(),
    });
    let writes =
        round.entries.iter().enumerate().map(|(entry, RoundEntry { kind, payload, .. })| {
            let observer =
                (entry == 0).then(|| -> Arc<dyn AppendObserver> { Arc::<Round>::clone(&round) });
            let data =
                ProposedData { kind: *kind, payload: payload.clone(), placed: None, observer };
            (data, Some(Completion { observer: Arc::<Round>::clone(&round), entry }))
        });
    let mut submitted = group.raft.submit(writes.collect(), term);
    drop(round);
    // Submit inline if possible. The submission waits only if the core's queue is full or the core
    // has stopped.
    if unconstrained(&mut submitted).now_or_never().is_none() {
        spawn(group, submitted);
    }
}

/// Spawns a task, unless a round is being dropped together with the runtime.
fn spawn(group: &Inner, task: impl Future<Output = ()> + Send + 'static) {
    if let Ok(runtime) = Handle::try_current() {
        group.tasks.spawn_on(task, &runtime);
    }
}

/// A round that openraft holds. It ends when openraft drops its last entry and responder.
struct Round {
    group: Arc<Inner>,
    taken: Taken,
    entries: Vec<RoundEntry>,
    wave: Option<Wave>,
    began: tokio::time::Instant,
    /// Whether the entries may be in the log.
    is_submitted: AtomicBool,
    /// The number of entries without a result.
    unfinished: AtomicUsize,
    /// Why the core rejected the round before it assigned any index.
    rejection: OnceLock<ForwardToLeader<Types>>,
}

impl AppendObserver for Round {
    fn submitting(&self, first: Index) -> Box<dyn FnOnce() + Send> {
        self.is_submitted.store(true, Ordering::Release);
        let now = Instant::now();
        let proposals = &self.taken.proposals;
        for (entry, index) in self.entries.iter().zip(first.get()..) {
            for proposal in entry.proposals(proposals) {
                proposal.ticket.mark_submitted(now);
                if let Some(observer) = &proposal.observer {
                    observer.submitted();
                }
                if let Some(observer) = &proposal.follower_observer {
                    self.group.replica.observe_followers(Index::new(index), Arc::clone(observer));
                }
            }
        }
        // A quorum can commit without the leader's disk, so the flush must not keep the round
        // alive.
        let tickets: Vec<_> = proposals.iter().map(|it| Arc::clone(&it.ticket)).collect();
        Box::new(move || {
            let now = Instant::now();
            for ticket in tickets {
                ticket.mark_flushed(now);
            }
        })
    }

    fn placed(&self, headers: &[Header]) {
        assert!(headers.len() >= self.entries.len(), "openraft appends a write as a whole");
        for (entry, header) in self.entries.iter().zip(headers) {
            for (proposal, offset) in entry.offsets(&self.taken.proposals, header.base_offset) {
                if let Some(observer) = &proposal.observer {
                    observer.placed(offset);
                }
                proposal.ticket.mark_placed(header.position, offset);
            }
        }
        let next = {
            let mut inbox = self.group.inbox.lock();
            inbox.placed(&self.taken);
            take(&self.group, &mut inbox)
        };
        if let Some(next) = next {
            start(&self.group, next);
        }
    }
}

impl ResultObserver<ClientWriteResult<Types>> for Round {
    fn completed(&self, entry: usize, result: ClientWriteResult<Types>) {
        let entry = self.entries.get(entry).expect("each responder belongs to an entry");
        let proposals = &self.taken.proposals;
        match result {
            Ok(response) => {
                let position = position(&response.log_id);
                let ApplyResult { base_offset, mut reply, committed } = response.data;
                let follower = self.group.replica.followers.first_to_store(position);
                for (proposal, base_offset) in entry.offsets(proposals, base_offset) {
                    let answer = std::mem::take(&mut reply);
                    let appended = Appended { position, base_offset, answer };
                    proposal.ticket.mark_applied(appended, committed, follower);
                }
            }
            // openraft returns this only for entries without an index. If it ever did so for ones
            // in the log, neither reporting "not appended" nor retrying would be correct.
            Err(ClientWriteError::ForwardToLeader(forward))
                if !self.is_submitted.load(Ordering::Acquire) =>
            {
                self.rejection.get_or_init(|| forward);
            }
            Err(error) => {
                for proposal in entry.proposals(proposals) {
                    proposal.ticket.fail(Outcome::Unknown(error.to_string()));
                }
            }
        }
        self.unfinished.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        let group = &self.group;
        if let Some(wave) = self.wave {
            group.pacer.end_round(wave);
        }
        let taken = self.taken.take();
        let observed = Observed {
            rejection: self.rejection.take().as_ref().map(rejection),
            has_all_results: *self.unfinished.get_mut() == 0,
            is_submitted: *self.is_submitted.get_mut(),
        };
        // The inbox closes before any outcome is reported, so that a proposer which reacts to it
        // cannot start a round ahead of the waiting proposals.
        match observed.decide(|| group.stop_reason()) {
            Ending::Complete => end(group, &taken, self.began.elapsed()),
            Ending::Retry => retry(group, taken),
            Ending::NotAppended(reason) => {
                let waiting = group.inbox.lock().close(taken.term, reason.clone());
                Rejected(taken.proposals, reason).report();
                waiting.report();
            }
            Ending::Unknown(reason) => {
                let waiting = group.inbox.lock().close(taken.term, reason);
                let text = "the replica was stopped or deleted before the entry was committed";
                for proposal in &taken.proposals {
                    proposal.ticket.fail(Outcome::Unknown(text.into()));
                }
                waiting.report();
            }
        }
    }
}

fn rejection(forward: &ForwardToLeader<Types>) -> Rejection {
    if forward.reason == ForwardReason::LeaseExpired {
        Rejection::LeaseExpired
    } else {
        Rejection::NotLeader(forward.leader_id.map(|id| Member::from_raft_id(id).node))
    }
}

fn end(group: &Arc<Inner>, taken: &Taken, time: Duration) {
    let next = {
        let mut inbox = group.inbox.lock();
        if taken.holds_others {
            group.gathering.lock().record_round(taken.proposals.len() + inbox.waiting(), time);
        }
        inbox.ended(taken);
        take(group, &mut inbox)
    };
    if let Some(next) = next {
        start(group, next);
    }
}

/// Submits a round again once a quorum has renewed the lease, or the core would reject it for good.
fn retry(group: &Arc<Inner>, taken: Taken) {
    let (owned, term) = (Arc::clone(group), taken.term);
    submit_after(group, taken, async move {
        owned.liveness.quiescence.mark_active();
        owned.liveness.send_heartbeat();
        sleep(RETRY_DELAY).await;
        owned.wait_until_writable_or_deposed(term).await;
    });
}
