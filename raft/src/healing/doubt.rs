//! Keeps a replica from voting as if it never had the entries that its log lacks after a crash.
//!
//! A torn write looks like damage to the last acknowledged one, and a saved commit position may be
//! ahead of the log. Both are normal after a power cut, so the log opens. The replica still votes
//! for no log below those entries, including its own, while another voter may have them.
//! After an operator has accepted damage to a file that all logs share, any entry may be missing.
//!
//! | condition | the floor is at most |
//! |---|---|
//! | always | the last of the entries |
//! | all other voters have reported | the most recent of their logs |
//! | a majority has been reachable for [`WAIT_MAX`] | the last entry that a majority has synced |

use super::calls::Peer;
use crate::adapter::log_store::blocking;
use crate::group::handle::Group;
use futures::future::join_all;
use std::io;
use std::time::Duration;
use storage::{FlushPolicy, Index, Log, Note, Position, Term};
use tokio::time::{Instant, sleep, timeout};

/// How long a replica waits for entries that may exist nowhere. Without a limit, a power cut from
/// which one node does not return would stop every partition that was being written.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// The first and the longest pause before the other voters are asked.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long a voter may take to respond, so that a hung one does not extend the wait by much.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The sentinel position for a log whose last entry is unknown.
const UNKNOWN_END: Position = Position::new(Term::new(u64::MAX), Index::new(u64::MAX));

/// The evidence of entries after the end of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Doubt {
    /// The last entry that the replica may have acknowledged.
    pub(crate) last: Position,
    /// The last entry that a majority has synced. Waiting for it blocks no election unless a disk
    /// has lost it, because every quorum has a member of that majority.
    synced: Option<Position>,
}

impl Doubt {
    /// Examines a newly opened log, before openraft overwrites its commit position.
    pub(crate) fn detect(log: &Log, policy: FlushPolicy) -> io::Result<Option<Self>> {
        let committed = log.saved_committed()?;
        let synced = committed.filter(|_| policy == FlushPolicy::Always);
        let unknown = log.note(Note::UnknownEnd)?.map(|_| UNKNOWN_END);
        let last = committed.max(log.torn_end()).max(unknown);
        let last = last.filter(|last| Some(*last) > log.state().last);
        Ok(last.map(|last| Self { last, synced }))
    }

    /// Implements the table in the module documentation. `ends` has the last entries of the other
    /// voters, if all have reported.
    fn floor(self, ends: Option<&[Option<Position>]>, waited: Duration) -> Option<Position> {
        let floor = if waited < WAIT_MAX { Some(self.last) } else { self.synced };
        ends.map_or(floor, |ends| floor.min(ends.iter().copied().max().flatten()))
    }

    /// Lowers the replica's floor as the other voters respond, until its log has reached it.
    pub(crate) async fn resolve(self, group: Group) {
        let replica = &group.inner.replica;
        let mut started_at = Instant::now();
        let mut pause = PAUSE_MIN;
        let mut floor = Some(self.last);
        while replica.log.state().last < floor {
            let (ends, has_majority) = ask_other_voters(&group).await;
            // A node that starts long before the others must not use up the wait alone.
            if !has_majority {
                started_at = Instant::now();
            }
            let waited = started_at.elapsed();
            let lowered = floor.min(self.floor(ends.as_deref(), waited));
            if waited >= WAIT_MAX && lowered < floor && replica.log.state().last < floor {
                tracing::warn!(
                    "{}: continuing without {}; no replica has provided them within {WAIT_MAX:?}",
                    group.name(),
                    self.describe()
                );
            }
            floor = lowered;
            replica.set_doubted(floor);
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
        replica.set_doubted(None);
        if self.last == UNKNOWN_END {
            let log = replica.log.clone();
            // If the removal fails, the next start only queries the other voters again.
            drop(blocking(move || log.remove_note(Note::UnknownEnd)).await);
        }
    }

    fn describe(self) -> String {
        if self.last == UNKNOWN_END {
            "any entries that the damaged disk has lost".to_owned()
        } else {
            format!("the entries up to {}, which a crash has torn or lost", self.last.index)
        }
    }
}

/// Returns the last entries of the other voters if all report, and whether a majority is reachable.
async fn ask_other_voters(group: &Group) -> (Option<Vec<Option<Position>>>, bool) {
    let (voters, _) = group.members();
    let others = voters.iter().copied().filter(|node| *node != group.member().node);
    let replies = join_all(others.map(|node| async move {
        let peer = Peer { transport: &group.inner.transport, node, group: group.id() };
        timeout(REPORT_TIMEOUT, peer.request_report()).await.ok()?
    }))
    .await;
    // A voter that replies without a report still votes.
    let has_majority = 2 * (1 + replies.iter().flatten().count()) > voters.len();
    let ends = replies.into_iter().map(|reply| Some(reply?.ok()?.outline.last()));
    (ends.collect(), has_majority)
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::{Index, Term};

    #[test]
    fn a_floor_stays_while_another_voter_may_have_its_entry() {
        let at = |index| Position::new(Term::new(2), Index::new(index));
        for (synced, ends, waited, expected) in [
            (Some(7), Some(vec![]), Duration::ZERO, None),
            (Some(7), Some(vec![Some(5), None]), Duration::ZERO, Some(5)),
            (None, Some(vec![Some(5), Some(8)]), Duration::ZERO, Some(8)),
            (None, Some(vec![Some(5), Some(12)]), Duration::ZERO, Some(9)),
            // The voter that has the entries is stopped, or it would have been elected.
            (None, Some(vec![Some(5), Some(12)]), WAIT_MAX, None),
            (Some(7), Some(vec![Some(5), Some(12)]), WAIT_MAX, Some(7)),
            (None, None, Duration::ZERO, Some(9)),
            (None, None, WAIT_MAX, None),
            (Some(7), None, WAIT_MAX, Some(7)),
        ] {
            let doubt = Doubt { last: at(9), synced: synced.map(at) };
            let ends: Option<Vec<_>> =
                ends.map(|ends| ends.into_iter().map(|end| end.map(at)).collect());
            let floor = doubt.floor(ends.as_deref(), waited);
            assert_eq!(floor, expected.map(at), "{doubt:?} {ends:?} {waited:?}");
        }
    }

    #[test]
    fn a_replica_with_an_unknown_end_votes_only_for_the_most_recent_log() {
        let at = |index| Some(Position::new(Term::new(2), Index::new(index)));
        let doubt = Doubt { last: UNKNOWN_END, synced: at(3) };
        assert_eq!(doubt.floor(None, Duration::ZERO), Some(UNKNOWN_END));
        assert_eq!(doubt.floor(Some(&[at(5), at(12)]), Duration::ZERO), at(12));
        assert_eq!(doubt.floor(Some(&[]), Duration::ZERO), None);
        assert_eq!(doubt.floor(None, WAIT_MAX), at(3));
    }
}
