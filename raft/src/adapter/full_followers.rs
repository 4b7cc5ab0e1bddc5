//! What a leader does about followers whose disks are too full for records.
//!
//! The trims and evictions that would free such a follower are behind those records in the log.
//! Two measures get them past:
//!
//! - The leader tells the follower how far it has purged its own log, and the follower does the
//!   same.
//! - If a majority refuses the records, they can never commit, and neither can anything after them.
//!   A leader may not remove its own entries, so it stops sending for a while. The followers then
//!   elect one of themselves, whose log replaces the records. No client has had them acknowledged.

use crate::{Member, Timing};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use storage::Term;
use tokio::time::Instant;

/// How long a follower must refuse records before it counts. A purge may be under way.
const REFUSAL_MIN: Duration = Duration::from_secs(2);
/// How long a refusal counts without being repeated. The leader retries every second.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(3);
/// The longest silence, in election timeouts. If no other leader is elected, this one resumes.
const SILENT_TIMEOUTS: u32 = 10;

/// The followers that refuse records in one term of a leader.
#[derive(Default)]
pub(crate) struct FullFollowers(Mutex<State>);

#[derive(Default)]
struct State {
    term: Term,
    /// The first and the latest of each follower's consecutive refusals.
    refusals: BTreeMap<Member, (Instant, Instant)>,
    silent_until: Option<Instant>,
}

impl FullFollowers {
    /// Records that a voter has refused records. Returns whether the leader now falls silent.
    pub(crate) fn record_refusal(
        &self,
        term: Term,
        follower: Member,
        voters: usize,
        timing: Timing,
    ) -> bool {
        let now = Instant::now();
        let mut state = self.0.lock();
        if term < state.term {
            return false;
        }
        if term > state.term {
            *state = State { term, ..State::default() };
        }
        state.refusals.retain(|_, (_, latest)| now < *latest + REFUSAL_LIFETIME);
        state.refusals.entry(follower).or_insert((now, now)).1 = now;
        let lasting = state.refusals.values().filter(|(first, last)| *last >= *first + REFUSAL_MIN);
        if lasting.count() <= voters / 2 {
            return false;
        }
        state.refusals.clear();
        state.silent_until = Some(now + timing.election_max * SILENT_TIMEOUTS);
        true
    }

    /// Returns whether the leader of `term` must send nothing.
    pub(crate) fn is_silent(&self, term: Term) -> bool {
        let state = self.0.lock();
        state.term == term && state.silent_until.is_some_and(|until| Instant::now() < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeId;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn a_leader_falls_silent_only_while_a_majority_keeps_refusing() {
        let full = FullFollowers::default();
        let term = Term::new(3);
        let timing = Timing::default();
        let refuse = |node| full.record_refusal(term, Member::initial(NodeId(node)), 3, timing);
        for _ in 0..5 {
            assert!(!refuse(2), "one of three");
            advance(Duration::from_secs(1)).await;
        }
        assert!(!refuse(3) && !refuse(2), "only briefly");
        advance(REFUSAL_MIN).await;
        assert!(refuse(3) && full.is_silent(term));
        assert!(!full.is_silent(Term::new(4)));
        advance(timing.election_max * SILENT_TIMEOUTS).await;
        assert!(!full.is_silent(term));
    }
}
