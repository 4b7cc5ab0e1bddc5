//! Pauses the commit decisions of one coordinator while a moment is taken.

use parking_lot::Mutex;
use protocol::batch::Decision;
use server_core::coordinator::transactions::Action;
use std::collections::BTreeSet;
use std::time::Duration;
use storage::planted;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The longest pause of commits. The next one is at least as far away as this one was long.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Admits the commit decisions of one coordinator's replica.
#[derive(Default)]
pub struct CommitGate {
    pub state: Mutex<GateState>,
    pub(super) resumed: Notify,
}

#[derive(Default)]
pub struct GateState {
    /// The start of the current pause, and the barriers that share it.
    pause: Option<(Instant, BTreeSet<u64>)>,
    /// The earliest start of the next pause.
    next_pause_at: Option<Instant>,
    pub(super) proposed: u64,
    pub in_flight: usize,
    /// Whether a proposal has ended without a result, and so may still commit.
    pub(super) is_in_doubt: bool,
}

/// A commit decision that is being proposed.
pub struct Admitted<'a> {
    gate: &'a CommitGate,
    pub(super) has_result: bool,
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let mut state = self.gate.state.lock();
        state.in_flight -= 1;
        state.is_in_doubt |= !self.has_result;
    }
}

impl GateState {
    /// Returns the end of the current pause, unless it is over.
    pub(super) fn paused_until(&mut self, now: Instant) -> Option<Instant> {
        let until = self.pause.as_ref()?.0 + PAUSE_MAX;
        if now >= until {
            self.end_pause(until);
        }
        (now < until).then_some(until)
    }

    fn end_pause(&mut self, end: Instant) {
        if let Some((start, _)) = self.pause.take() {
            self.next_pause_at = Some(end + (end - start));
        }
    }

    /// Begins or joins a pause, or returns when that is possible.
    pub fn pause(&mut self, barrier: u64, now: Instant) -> Result<(), Instant> {
        if self.paused_until(now).is_none()
            && let Some(next) = self.next_pause_at.filter(|next| now < *next)
        {
            return Err(next);
        }
        self.pause.get_or_insert_with(|| (now, BTreeSet::new())).1.insert(barrier);
        Ok(())
    }

    pub fn resume(&mut self, barrier: u64, now: Instant) {
        if self.paused_until(now).is_some()
            && let Some((_, barriers)) = &mut self.pause
            && barriers.remove(&barrier)
            && barriers.is_empty()
        {
            self.end_pause(now);
        }
    }
}

impl CommitGate {
    /// Waits until a commit may be proposed. Other actions need no admission.
    pub async fn admit(&self, action: &Action) -> Option<Admitted<'_>> {
        if !matches!(
            action,
            Action::End { decision: Decision::Commit, .. } | Action::CommitRequest(_)
        ) || planted!(CommitIgnoresBarrier)
        {
            return None;
        }
        loop {
            let resumed = self.resumed.notified();
            let until = {
                let mut state = self.state.lock();
                let Some(until) = state.paused_until(Instant::now()) else {
                    state.proposed += 1;
                    state.in_flight += 1;
                    return Some(Admitted { gate: self, has_result: false });
                };
                until
            };
            drop(timeout_at(until, resumed).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_pause_for_at_most_a_second_and_then_run_for_as_long() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut gate = GateState::default();
        assert_eq!(gate.pause(1, at(0)), Ok(()));
        // A second barrier shares the pause, and does not extend it.
        assert_eq!(gate.pause(2, at(900)), Ok(()));
        gate.resume(1, at(950));
        assert_eq!(gate.paused_until(at(999)), Some(at(1000)));
        assert_eq!(gate.paused_until(at(1000)), None);
        assert_eq!(gate.pause(3, at(1500)), Err(at(2000)));
        assert_eq!(gate.pause(3, at(2000)), Ok(()));
        // The late end of an earlier barrier does not end this one.
        gate.resume(2, at(2005));
        assert_eq!(gate.paused_until(at(2005)), Some(at(3000)));
        gate.resume(3, at(2010));
        assert_eq!(gate.paused_until(at(2010)), None);
        assert_eq!(gate.pause(4, at(2015)), Err(at(2020)));
    }
}
