//! Whether a coordinator may still see the partitions for which it has prepared offsets.

use std::time::Duration;
use tokio::time::Instant;

/// The time after which a prepared growth has succeeded or failed. It is far above the timeout of
/// any request.
const GROWTH_TIME_MAX: Duration = Duration::from_mins(10);

/// When a leader last had reason to expect a growth.
#[derive(Debug, Default)]
pub(super) struct ExpectedGrowth(Option<(u64, Instant)>);

impl ExpectedGrowth {
    pub(super) fn expect(&mut self, term: u64, now: Instant) {
        self.0 = Some((term, now));
    }

    /// Returns whether every growth that was prepared has ended. A new leader cannot know what its
    /// predecessor has prepared, so it waits as if it had just done so itself.
    pub(super) fn has_ended(&mut self, term: u64, now: Instant) -> bool {
        match self.0 {
            Some((since_term, since)) if since_term == term => now >= since + GROWTH_TIME_MAX,
            Some(_) | None => {
                self.expect(term, now);
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_waits_after_its_election_and_after_each_preparation() {
        let start = Instant::now();
        let mut growth = ExpectedGrowth::default();
        let at = |minutes| start + Duration::from_mins(minutes);
        for (term, minutes, has_ended) in
            [(1, 0, false), (1, 9, false), (1, 10, true), (2, 11, false), (2, 21, true)]
        {
            assert_eq!(growth.has_ended(term, at(minutes)), has_ended, "{term} {minutes}");
        }
        growth.expect(2, at(30));
        assert!(!growth.has_ended(2, at(39)) && growth.has_ended(2, at(40)));
    }
}
