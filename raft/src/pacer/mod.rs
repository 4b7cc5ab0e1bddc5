//! Starts the rounds of a node with many busy groups in waves.
//!
//! A producer with keys spreads each request over all partitions, and gets its response when the
//! slowest has committed. If each group kept its own pace, a request would last for about three
//! rounds of every group, and each round would carry only a third of the producers' records.
//!
//! ```text
//!   few groups have a round in flight ──▶ a round starts at once, or gathers a burst
//!   otherwise ──▶ its group is parked ──▶ the current wave ends ──▶ linger ──▶ the next wave
//! ```
//!
//! Safety does not depend on the pacer: it only delays proposals in their inbox.

mod gathering;
mod linger;

pub(crate) use gathering::{Gathering, Wait};

use linger::Linger;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

/// The number of groups with a round in flight from which further groups are parked. With fewer,
/// waves save nothing.
const BUSY_GROUPS_MIN: usize = 8;
/// A wave ends when at most one of this many rounds is left, so that a few slow groups delay no
/// others.
const STRAGGLER_RATIO: usize = 8;
/// The longest wait for a wave. Rounds that take longer, such as those without a quorum, no longer
/// count afterwards.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// The time after a wave during which the node is expected to have further ones.
const WAVES_REMEMBERED: Duration = Duration::from_secs(1);

/// The pacer of a node. `G` is a parked group.
pub(crate) struct Pacer<G> {
    state: Mutex<State>,
    parked: Mutex<Vec<G>>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    wave: u64,
    /// Whether groups are parked, or the current wave is large enough to be followed by another.
    is_busy: bool,
    /// The unfinished rounds that began in this wave.
    rounds: usize,
    stragglers_max: usize,
    /// The batches of all rounds that began in this wave.
    batches: usize,
    /// The number of batches for which the next wave still lingers.
    awaited: usize,
    /// When the last wave of many groups began.
    large_wave_at: Option<Instant>,
}

/// The wave in which a round began.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wave(u64);

impl<G> Default for Pacer<G> {
    fn default() -> Self {
        Self { state: Mutex::default(), parked: Mutex::default(), changed: Notify::new() }
    }
}

impl<G> Pacer<G> {
    pub(crate) fn is_busy(&self) -> bool {
        self.state.lock().is_busy
    }

    /// Returns whether the node has recently had a large wave. A group that gathered a burst then
    /// would have no round in flight, and so keep the next wave from forming.
    pub(crate) fn has_recent_waves(&self) -> bool {
        self.state.lock().large_wave_at.is_some_and(|at| at.elapsed() < WAVES_REMEMBERED)
    }

    /// Parks a group whose round is due if the node is busy, and returns whether it did.
    pub(crate) fn park(&self, group: impl FnOnce() -> G) -> bool {
        let mut state = self.state.lock();
        if !state.is_busy && state.rounds < BUSY_GROUPS_MIN {
            return false;
        }
        self.parked.lock().push(group());
        if !std::mem::replace(&mut state.is_busy, true) {
            self.changed.notify_one();
        }
        true
    }

    /// Records that a small batch has arrived for any group.
    pub(crate) fn record_batch(&self) {
        let mut state = self.state.lock();
        if state.awaited == 1 {
            self.changed.notify_one();
        }
        state.awaited = state.awaited.saturating_sub(1);
    }

    pub(crate) fn begin_round(&self, batches: usize) -> Wave {
        let mut state = self.state.lock();
        state.rounds += 1;
        state.batches = state.batches.saturating_add(batches);
        Wave(state.wave)
    }

    pub(crate) fn end_round(&self, Wave(wave): Wave) {
        let mut state = self.state.lock();
        if state.wave == wave {
            state.rounds -= 1;
            if state.is_busy && state.rounds == state.stragglers_max {
                self.changed.notify_one();
            }
        }
    }

    /// Calls `release` for the parked groups of each wave. It never returns.
    pub(crate) async fn run(self: Arc<Self>, release: impl Fn(G)) {
        let mut linger = Linger::default();
        loop {
            self.wait_until(|state| state.is_busy).await;
            self.await_rounds().await;
            loop {
                let started = Instant::now();
                let (parked, is_busy) = self.begin_wave();
                parked.into_iter().for_each(&release);
                if !is_busy {
                    break;
                }
                if self.await_rounds().await && !linger.is_paused() {
                    linger.record(self.await_producers(started.elapsed()).await);
                }
            }
        }
    }

    /// Returns whether the rounds of the current wave have ended in time.
    async fn await_rounds(&self) -> bool {
        let ended = self.wait_until(|state| state.rounds <= state.stragglers_max);
        timeout(WAIT_MAX, ended).await.is_ok()
    }

    /// Returns whether most of the wave's batches were followed by new ones within `limit`.
    async fn await_producers(&self, limit: Duration) -> bool {
        {
            let mut state = self.state.lock();
            state.awaited = state.batches / 4 * 3;
        }
        timeout(limit, self.wait_until(|state| state.awaited == 0)).await.is_ok()
    }

    async fn wait_until(&self, condition: impl Fn(&State) -> bool) {
        while !condition(&self.state.lock()) {
            self.changed.notified().await;
        }
    }

    /// Returns the groups of the new wave, and whether it will be followed by another.
    fn begin_wave(&self) -> (Vec<G>, bool) {
        let mut state = self.state.lock();
        let parked = std::mem::take(&mut *self.parked.lock());
        let is_large = parked.len() >= BUSY_GROUPS_MIN;
        *state = State {
            wave: state.wave + 1,
            is_busy: is_large,
            large_wave_at: is_large.then(Instant::now).or(state.large_wave_at),
            stragglers_max: parked.len() / STRAGGLER_RATIO,
            ..State::default()
        };
        (parked, state.is_busy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
    use tokio::time::sleep;
    use tokio_util::task::TaskTracker;

    const BATCHES: usize = 4;
    const ROUND: Duration = Duration::from_millis(20);

    /// A running pacer with the rounds that make it busy. Each released group begins a round.
    struct Busy {
        pacer: Arc<Pacer<()>>,
        rounds: Vec<Wave>,
        released: UnboundedReceiver<Wave>,
    }

    impl Busy {
        fn new() -> Self {
            let pacer = Arc::<Pacer<()>>::default();
            let (sender, released) = unbounded_channel();
            let owned = Arc::clone(&pacer);
            let release = move |()| sender.send(owned.begin_round(BATCHES)).unwrap();
            TaskTracker::new().spawn(Arc::clone(&pacer).run(release));
            let begin = |_| (!pacer.park(|| ())).then(|| pacer.begin_round(BATCHES)).unwrap();
            let rounds = (0..BUSY_GROUPS_MIN).map(begin).collect();
            Self { pacer, rounds, released }
        }

        /// Parks `groups` groups, ends the current rounds, lets `batches` batches arrive, and
        /// returns how much later the next wave begins.
        async fn next_wave(&mut self, groups: usize, batches: usize) -> Duration {
            assert!((0..groups).all(|_| self.pacer.park(|| ())));
            sleep(ROUND).await;
            assert!(self.released.is_empty());
            self.rounds.drain(..).for_each(|round| self.pacer.end_round(round));
            let ended = Instant::now();
            tokio::task::yield_now().await;
            (0..batches).for_each(|_| self.pacer.record_batch());
            self.released.recv_many(&mut self.rounds, usize::MAX).await;
            assert_eq!(self.rounds.len(), groups);
            ended.elapsed()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_wave_waits_for_the_producers_of_the_previous_one_for_as_long_as_that_took() {
        let mut busy = Busy::new();
        assert_eq!(busy.next_wave(BUSY_GROUPS_MIN, 0).await, Duration::ZERO);
        assert_eq!(
            busy.next_wave(BUSY_GROUPS_MIN, BUSY_GROUPS_MIN * BATCHES).await,
            Duration::ZERO
        );
        assert_eq!(busy.next_wave(1, 1).await, ROUND);
        assert!(!busy.pacer.park(|| ()), "a small wave ends the pacing");
        assert!(busy.pacer.has_recent_waves());
        sleep(WAVES_REMEMBERED).await;
        assert!(!busy.pacer.has_recent_waves());
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_rounds_delay_only_one_wave() {
        let mut busy = Busy::new();
        let stalled = std::mem::take(&mut busy.rounds);
        assert_eq!(ROUND + busy.next_wave(1, 0).await, WAIT_MAX);
        assert!(!busy.pacer.park(|| ()));
        for round in stalled {
            busy.pacer.end_round(round);
        }
        assert_eq!(busy.pacer.state.lock().rounds, 1);
    }
}
