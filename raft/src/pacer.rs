//! Paces the replication rounds of a node that has many groups with small writes.
//!
//! A round costs about as much CPU time as fifteen small batches, whatever it carries. Producers
//! with keys spread their batches over all partitions, so without pacing nearly every batch would
//! start a round. The pacer applies group commit to whole rounds:
//!
//! ```text
//!   few groups have a round in flight ──▶ a batch is submitted at once
//!   otherwise ──▶ its group collects batches until the next wave, which starts when most of the current one is committed
//! ```
//!
//! Waves therefore last as long as the node needs for them, and there is no interval to tune.
//! Safety does not depend on the pacer: it only delays proposals before they enter the log, as the
//! queue of a Raft core does.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// The number of groups with a round in flight from which further batches wait. With fewer, rounds
/// are well filled without pacing, and waves would reduce the throughput.
const BUSY_GROUPS_MIN: usize = 32;
/// A wave ends when at most one of this many rounds is left, so that a few slow groups delay no
/// others.
const STRAGGLER_RATIO: usize = 8;
/// The longest wait for a wave. Rounds that take longer, such as those without a quorum, no longer
/// count afterwards.
const WAIT_MAX: Duration = Duration::from_millis(100);
/// The delay of each wave under forced pacing. It gives entries that are not paced the time to
/// overtake a held batch.
const FORCED_DELAY: Duration = Duration::from_millis(10);

/// The pacer of a node.
#[derive(Default)]
pub(crate) struct Pacer {
    state: Mutex<State>,
    changed: Notify,
    is_forced: AtomicBool,
}

#[derive(Default)]
struct State {
    wave: u64,
    /// The unfinished rounds that began in this wave.
    rounds: usize,
    stragglers_max: usize,
    /// One entry for each group that waits for the next wave.
    waiting: Vec<oneshot::Sender<Arc<Round>>>,
}

/// Counts a group as busy until all proposals that share this value have ended.
pub(crate) struct Round {
    pacer: Arc<Pacer>,
    wave: u64,
}

/// The pacing state of one group, with its waiting proposals.
pub(crate) struct PacedQueue<T> {
    pacer: Arc<Pacer>,
    state: Mutex<QueueState<T>>,
}

struct QueueState<T> {
    round: Weak<Round>,
    held: Vec<T>,
    /// Whether the latest proposal was held. Forced pacing alternates, so that tests cover both
    /// paths.
    was_held: bool,
}

/// The pacer's decision about a proposal.
pub(crate) enum Pacing<T> {
    /// The caller submits the proposal now.
    Now(T, Arc<Round>),
    /// The proposal is the first that its group holds. The caller must start a task for
    /// [`PacedQueue::take_at`].
    FirstHeld(NextWave),
    Held,
}

pub(crate) struct NextWave(oneshot::Receiver<Arc<Round>>);

impl<T> PacedQueue<T> {
    pub(crate) fn new(pacer: Arc<Pacer>) -> Self {
        let state = QueueState { round: Weak::new(), held: Vec::new(), was_held: false };
        Self { pacer, state: Mutex::new(state) }
    }

    pub(crate) fn is_forced(&self) -> bool {
        self.pacer.is_forced()
    }

    pub(crate) fn offer(&self, proposal: T) -> Pacing<T> {
        let mut queue = lock(&self.state);
        if !queue.held.is_empty() {
            queue.held.push(proposal);
            return Pacing::Held;
        }
        let mut node = lock(&self.pacer.state);
        let is_busy = !node.waiting.is_empty() || node.rounds >= BUSY_GROUPS_MIN;
        let must_wait = is_busy || (self.is_forced() && !queue.was_held);
        queue.was_held = must_wait;
        if !must_wait {
            let round = queue.round.upgrade().unwrap_or_else(|| self.pacer.begin_round(&mut node));
            queue.round = Arc::downgrade(&round);
            return Pacing::Now(proposal, round);
        }
        let (start, started) = oneshot::channel();
        if node.waiting.is_empty() {
            self.pacer.changed.notify_one();
        }
        node.waiting.push(start);
        queue.held.push(proposal);
        Pacing::FirstHeld(NextWave(started))
    }

    /// Waits for the wave or for `closing`, and returns the held proposals with their round.
    pub(crate) async fn take_at(
        &self,
        wave: NextWave,
        closing: &CancellationToken,
    ) -> (Vec<T>, Option<Arc<Round>>) {
        let round = closing.run_until_cancelled(wave.0).await.and_then(Result::ok);
        let mut queue = lock(&self.state);
        queue.round = round.as_ref().map(Arc::downgrade).unwrap_or_default();
        (std::mem::take(&mut queue.held), round)
    }
}

impl Pacer {
    pub(crate) fn force(&self) {
        self.is_forced.store(true, Ordering::Relaxed);
    }

    fn is_forced(&self) -> bool {
        self.is_forced.load(Ordering::Relaxed)
    }

    /// Starts the waves. It never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            self.wait_until(|state| !state.waiting.is_empty()).await;
            if self.is_forced() {
                sleep(FORCED_DELAY).await;
            }
            drop(timeout(WAIT_MAX, self.wait_until(State::is_wave_over)).await);
            // A round that cannot be delivered is dropped, which takes the lock.
            for (start, round) in self.begin_wave() {
                drop(start.send(round));
            }
        }
    }

    async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        while !condition(&lock(&self.state)) {
            self.changed.notified().await;
        }
    }

    fn begin_wave(self: &Arc<Self>) -> Vec<(oneshot::Sender<Arc<Round>>, Arc<Round>)> {
        let mut state = lock(&self.state);
        let waiting = std::mem::take(&mut state.waiting);
        state.wave += 1;
        state.rounds = 0;
        state.stragglers_max = waiting.len() / STRAGGLER_RATIO;
        waiting.into_iter().map(|start| (start, self.begin_round(&mut state))).collect()
    }

    fn begin_round(self: &Arc<Self>, state: &mut State) -> Arc<Round> {
        state.rounds += 1;
        Arc::new(Round { pacer: Arc::clone(self), wave: state.wave })
    }
}

impl State {
    fn is_wave_over(&self) -> bool {
        self.rounds <= self.stragglers_max
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        let mut state = lock(&self.pacer.state);
        if state.wave == self.wave {
            state.rounds -= 1;
            if state.is_wave_over() && !state.waiting.is_empty() {
                self.pacer.changed.notify_one();
            }
        }
    }
}

fn lock<T>(state: &Mutex<T>) -> MutexGuard<'_, T> {
    state.lock().expect("nothing panics under this lock")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::Instant;
    use tokio_util::task::TaskTracker;

    /// Returns a running pacer, and the rounds that make it busy.
    fn busy_pacer() -> (Arc<Pacer>, Vec<Arc<Round>>) {
        let pacer = Arc::<Pacer>::default();
        TaskTracker::new().spawn(Arc::clone(&pacer).run());
        let rounds = (0..BUSY_GROUPS_MIN).map(|_| pass(&PacedQueue::new(Arc::clone(&pacer))));
        let rounds = rounds.collect();
        (pacer, rounds)
    }

    fn pass(queue: &PacedQueue<u32>) -> Arc<Round> {
        let Pacing::Now(_, round) = queue.offer(0) else { panic!("the proposal was held") };
        round
    }

    fn hold(queue: &PacedQueue<u32>) -> NextWave {
        let Pacing::FirstHeld(wave) = queue.offer(1) else {
            panic!("the proposal was not the first held")
        };
        wave
    }

    #[test]
    fn one_busy_group_is_never_held() {
        let queue = PacedQueue::new(Arc::default());
        let rounds: Vec<_> = (0..2 * BUSY_GROUPS_MIN).map(|_| pass(&queue)).collect();
        assert_eq!(lock(&queue.pacer.state).rounds, 1);
        drop(rounds);
        assert_eq!(lock(&queue.pacer.state).rounds, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn held_proposals_are_released_together_when_the_rounds_end() {
        let (pacer, rounds) = busy_pacer();
        let queue = PacedQueue::new(pacer);
        let wave = hold(&queue);
        assert!(matches!(queue.offer(2), Pacing::Held));
        let started = Instant::now();
        TaskTracker::new().spawn(async {
            sleep(WAIT_MAX / 2).await;
            drop(rounds);
        });
        assert_eq!(queue.take_at(wave, &CancellationToken::new()).await.0, [1, 2]);
        assert_eq!(started.elapsed(), WAIT_MAX / 2);
    }

    #[tokio::test(start_paused = true)]
    async fn forced_pacing_holds_every_other_proposal_of_an_idle_node() {
        let (pacer, rounds) = busy_pacer();
        drop(rounds);
        pacer.force();
        let queue = PacedQueue::new(pacer);
        for _ in 0..2 {
            assert_eq!(queue.take_at(hold(&queue), &CancellationToken::new()).await.0, [1]);
            pass(&queue);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_rounds_delay_only_one_wave() {
        let (pacer, stalled) = busy_pacer();
        let queue = PacedQueue::new(pacer);
        let started = Instant::now();
        assert_eq!(queue.take_at(hold(&queue), &CancellationToken::new()).await.0, [1]);
        assert_eq!(started.elapsed(), WAIT_MAX);
        let _round = pass(&queue);
        drop(stalled);
        assert_eq!(lock(&queue.pacer.state).rounds, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_closing_group_does_not_wait_for_the_wave() {
        let (pacer, _rounds) = busy_pacer();
        let queue = PacedQueue::new(pacer);
        let closing = CancellationToken::new();
        closing.cancel();
        let (held, round) = queue.take_at(hold(&queue), &closing).await;
        assert!(held == [1] && round.is_none());
    }
}
