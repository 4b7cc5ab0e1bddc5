//! The gap between a group's log start and the first record that one replica has.
//!
//! A snapshot carries no records. The replica that installs it is *incomplete* until it applies the
//! entry that let the leader purge them: a trim, an eviction or an index of packs. If it has lost
//! the packs, it stays incomplete although its Raft log matches the leader's.
//!
//! Raft cannot show that, so an incomplete follower reports its gap to the leader before it
//! acknowledges a message. It repeats the report while the gap lasts, and the leader forgets one
//! that is not repeated. Complete followers send nothing, like those of earlier releases.

use crate::Member;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::Duration;
use storage::{EntryKind, Index, Log, Offset, Term};
use tokio::time::Instant;

/// The interval at which an incomplete follower repeats its report.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The lifetime of a report. Reports must expire, because a restarted follower withdraws none.
const REPORT_LIFETIME: Duration = Duration::from_secs(5);
/// The number of entry headers read at a time.
const HEADERS_PER_READ: usize = 4096;

/// The gap of the local replica.
#[derive(Default)]
pub(crate) struct Gap {
    state: Mutex<State>,
    /// Held while a report is on its way, so that no acknowledgement overtakes it.
    pub(crate) reporting: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// The first offset that is neither trimmed nor offloaded.
    needed_from: Offset,
    /// The first offset that the replica has.
    local_start: Offset,
    is_offloading: bool,
    /// The offset below which the leader has purged its records, or 0. It is set only on a replica
    /// whose disk is too full to receive the entries that release them.
    released_by_leader: Offset,
    /// The last report sent, or `None` once it is withdrawn.
    reported: Option<SentReport>,
    /// The end of a gap that catching up has not closed.
    lasting_end: Option<Offset>,
}

#[derive(Clone, Copy)]
struct SentReport {
    term: Term,
    gap_end: Offset,
    at: Instant,
    leader_commit: Option<Index>,
}

/// A follower's report of its gap to the leader.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct GapReport {
    pub(crate) incarnation: u32,
    /// The first offset that the follower has, or `None` if it is complete.
    pub(crate) gap_end: Option<Offset>,
}

impl State {
    fn offsets(&self) -> Option<Range<Offset>> {
        let end = self.local_start.max(self.released_by_leader);
        (self.needed_from < end).then_some(self.needed_from..end)
    }

    fn end(&self) -> Option<Offset> {
        self.offsets().map(|offsets| offsets.end)
    }
}

impl Gap {
    /// Records the offsets as of the last applied entry.
    pub(crate) fn update(&self, log_start: Offset, offloaded: Option<Offset>, local_start: Offset) {
        let mut state = self.state.lock();
        state.needed_from = log_start.max(offloaded.unwrap_or_default());
        state.local_start = local_start;
        state.is_offloading = offloaded.is_some();
    }

    /// Returns the offsets that the replica should have and lacks.
    pub(crate) fn offsets(&self) -> Option<Range<Offset>> {
        self.state.lock().offsets()
    }

    /// Returns the end of the gap. A replica with a lower end has more records, and one with `None`
    /// has all.
    pub(crate) fn end(&self) -> Option<Offset> {
        self.state.lock().end()
    }

    /// Returns whether the machine's owner reads earlier records from other storage.
    pub(crate) fn is_offloading(&self) -> bool {
        self.state.lock().is_offloading
    }

    /// Returns whether this follower has caught up with a leader and is still incomplete.
    pub(crate) fn is_lasting(&self) -> bool {
        let state = self.state.lock();
        state.lasting_end.is_some() && state.lasting_end == state.end()
    }

    pub(crate) fn released_by_leader(&self) -> Offset {
        self.state.lock().released_by_leader
    }

    pub(crate) fn release_early(&self, below: Offset) {
        let mut state = self.state.lock();
        state.released_by_leader = state.released_by_leader.max(below);
    }

    /// Returns whether this follower has a report to repeat or to withdraw.
    pub(crate) fn has_reports(&self) -> bool {
        let state = self.state.lock();
        state.end().is_some() || state.reported.is_some()
    }

    /// Returns whether a report to the leader of `term` is due, and if so assumes that it is sent.
    /// `leader_commit` must be an entry of that term, so that it covers all earlier commits.
    pub(crate) fn begin_report(
        &self,
        term: Term,
        leader_commit: Option<Index>,
        applied: Option<Index>,
        now: Instant,
    ) -> bool {
        let mut state = self.state.lock();
        let Some(gap_end) = state.end() else {
            state.lasting_end = None;
            return state.reported.take().is_some();
        };
        let previous = state.reported.filter(|sent| sent.term == term && sent.gap_end == gap_end);
        if previous.is_some_and(|sent| now < sent.at + REPORT_INTERVAL) {
            return false;
        }
        // Compare with the commit index of the previous report, because a follower of a busy leader
        // always lags behind the latest one.
        let earlier_commit = previous.and_then(|sent| sent.leader_commit);
        if earlier_commit.is_some() {
            state.lasting_end = (applied >= earlier_commit).then_some(gap_end);
        }
        // Ignore the commit index of the first report, because its message may have been sent
        // before the snapshot.
        let leader_commit = previous.and(leader_commit);
        state.reported = Some(SentReport { term, gap_end, at: now, leader_commit });
        true
    }
}

/// The gaps that the followers of the local replica have reported.
#[derive(Default)]
pub(crate) struct FollowerGaps(Mutex<BTreeMap<Member, (Offset, Instant)>>);

impl FollowerGaps {
    pub(crate) fn record(&self, follower: Member, gap_end: Option<Offset>, now: Instant) {
        let mut gaps = self.0.lock();
        gaps.retain(|member, (_, expiry)| member.node != follower.node && now < *expiry);
        if let Some(end) = gap_end {
            gaps.insert(follower, (end, now + REPORT_LIFETIME));
        }
    }

    /// Returns the end of a follower's gap. A follower that is down counts as complete, because it
    /// may be.
    pub(crate) fn end_of(&self, follower: Member) -> Option<Offset> {
        let (end, expiry) = *self.0.lock().get(&follower)?;
        (Instant::now() < expiry).then_some(end)
    }
}

/// Returns whether an entry after `applied` could be a trim, an eviction or an index of packs.
/// Blocks on the disk.
pub(crate) fn may_close_gap(log: &Log, applied: Option<Index>) -> io::Result<bool> {
    let mut next = applied.map_or(Index::ZERO, Index::next);
    let end = log.state().last.map_or(next, |last| last.index.next());
    while next < end {
        let headers = log.headers(next..end, HEADERS_PER_READ)?;
        let Some(last) = headers.last() else { break };
        if headers.iter().any(|it| matches!(it.kind, EntryKind::Trim | EntryKind::Command)) {
            return Ok(true);
        }
        next = last.position.index.next();
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gap_covers_what_is_neither_trimmed_offloaded_nor_local() {
        for (log_start, offloaded, local_start, released, expected) in [
            (0, None, 0, 0, None),
            (50, None, 40, 0, None),
            (10, None, 40, 0, Some(10..40)),
            (10, Some(30), 40, 0, Some(30..40)),
            (10, Some(40), 40, 0, None),
            (10, None, 0, 25, Some(10..25)),
        ] {
            let gap = Gap::default();
            gap.release_early(Offset::new(released));
            gap.update(
                Offset::new(log_start),
                offloaded.map(Offset::new),
                Offset::new(local_start),
            );
            assert_eq!(gap.offsets().map(|it| it.start.get()..it.end.get()), expected);
        }
    }

    #[test]
    fn a_gap_is_reported_while_it_exists_and_lasts_once_the_follower_has_caught_up() {
        let gap = Gap::default();
        let start = Instant::now();
        for (ms, term, local_start, commit, applied, is_due, is_lasting) in [
            (0, 1, 0, 5, 5, false, false),
            // A heartbeat from before the snapshot.
            (100, 1, 40, 5, 50, true, false),
            (200, 1, 40, 90, 55, false, false),
            (1100, 1, 40, 90, 60, true, false),
            (2100, 1, 40, 95, 89, true, false),
            (3100, 1, 40, 99, 95, true, true),
            // Another leader, another snapshot, and the entry that closes the gap.
            (3200, 2, 40, 100, 99, true, true),
            (3300, 2, 70, 200, 150, true, false),
            (3400, 2, 0, 200, 200, true, false),
            (9000, 2, 0, 200, 200, false, false),
        ] {
            gap.update(Offset::ZERO, None, Offset::new(local_start));
            let [commit, applied] = [commit, applied].map(|index| Some(Index::new(index)));
            let now = start + Duration::from_millis(ms);
            assert_eq!(gap.begin_report(Term::new(term), commit, applied, now), is_due, "at {ms}");
            assert_eq!(gap.is_lasting(), is_lasting, "at {ms}");
        }
    }
}
