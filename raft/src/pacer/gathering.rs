//! Decides whether a group's next round waits for the rest of a burst.
//!
//! The first batch of a burst would start a round alone, and the others would need a second one.
//! The group therefore waits until as many batches have arrived as it recently had at once, for at
//! most the time of a round. The later batches would have waited that long anyway. If too few
//! arrive, as at a steady rate, [gathering pauses](super::linger).

use super::linger::Linger;
use std::time::Duration;
use tokio::sync::oneshot;

/// The smallest burst that is awaited. Fewer batches often coincide by chance.
const BURST_BATCHES_MIN: usize = 4;
/// The number of rounds whose bursts are remembered, so that a straggler's round does not hide one.
const ROUNDS_REMEMBERED: usize = 3;
/// The longest wait, however slow the rounds are.
const WAIT_MAX: Duration = Duration::from_millis(5);

/// The recent rounds of one group.
#[derive(Default)]
pub(crate) struct Gathering {
    /// For each round, the batches that were in it or waiting when it ended.
    bursts: [usize; ROUNDS_REMEMBERED],
    round_time: Duration,
    linger: Linger,
    /// Dropping the sender ends the timer of the current wait.
    wait: Option<oneshot::Sender<()>>,
}

/// A wait that has begun. It is over after `limit`, unless `ended` completes first.
pub(crate) struct Wait {
    pub(crate) limit: Duration,
    pub(crate) ended: oneshot::Receiver<()>,
}

impl Gathering {
    pub(crate) fn record_round(&mut self, batches: usize, time: Duration) {
        self.bursts.rotate_right(1);
        self.bursts[0] = batches;
        self.round_time = time;
    }

    /// Begins a wait if more batches than the `waiting` ones are expected.
    pub(crate) fn begin(&mut self, waiting: usize) -> Option<Wait> {
        let expected = self.expected();
        if expected < BURST_BATCHES_MIN || waiting >= expected || self.linger.is_paused() {
            return None;
        }
        let (sender, ended) = oneshot::channel();
        self.wait = Some(sender);
        Some(Wait { limit: self.round_time.min(WAIT_MAX), ended })
    }

    /// Returns whether a wait is in progress and has all its batches.
    pub(crate) fn is_complete(&self, waiting: usize) -> bool {
        self.wait.is_some() && waiting >= self.expected()
    }

    /// Ends the current wait, if there is one, because a round of `batches` begins.
    pub(crate) fn end(&mut self, batches: usize) {
        if self.wait.take().is_some() {
            self.linger.record(batches * 4 >= self.expected() * 3);
        }
    }

    fn expected(&self) -> usize {
        self.bursts.into_iter().max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Duration = Duration::from_millis(2);

    fn after(bursts: &[usize]) -> Gathering {
        let mut gathering = Gathering::default();
        for batches in bursts {
            gathering.record_round(*batches, ROUND);
        }
        gathering
    }

    #[test]
    fn a_round_waits_only_for_a_recent_burst() {
        let cases: [(&[usize], _, _); 6] = [
            (&[], 1, false),
            (&[1, 3, 2], 1, false),
            (&[10], 1, true),
            (&[10], 10, false),
            (&[10, 1, 1], 9, true),
            (&[10, 1, 1, 1], 1, false),
        ];
        for (bursts, waiting, waits) in cases {
            let limit = after(bursts).begin(waiting).map(|wait| wait.limit);
            assert_eq!(limit, waits.then_some(ROUND), "{bursts:?} {waiting}");
        }
    }

    #[test]
    fn a_wait_ends_with_the_last_batch_and_is_short_on_a_slow_disk() {
        let mut gathering = Gathering::default();
        gathering.record_round(10, Duration::from_secs(1));
        assert!(!gathering.is_complete(10));
        let mut wait = gathering.begin(1).unwrap();
        assert_eq!(wait.limit, WAIT_MAX);
        assert!(!gathering.is_complete(9) && gathering.is_complete(10));
        gathering.end(10);
        assert_eq!(wait.ended.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }

    #[tokio::test(start_paused = true)]
    async fn gathering_pauses_when_the_batches_do_not_come() {
        for (arrived, continues) in [(8, true), (7, false)] {
            let mut gathering = after(&[10]);
            for _ in 0..2 {
                assert!(gathering.begin(1).is_some());
                gathering.end(arrived);
            }
            assert_eq!(gathering.begin(1).is_some(), continues);
        }
    }
}
