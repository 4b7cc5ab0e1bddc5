//! Detection of committed entries that are missing from a log after a restart.
//!
//! Each replica records its commit position. If the log ends before that position when it is
//! opened, it has lost entries that a producer may rely on: a power failure discarded unflushed
//! data, or the files were truncated. The leader resends the entries if another replica has them.
//!
//! | state of the log at the recorded position | report |
//! |---|---|
//! | ends before it | entries are missing |
//! | contains the same entry, or was purged beyond it | none |
//! | contains a different entry | the entries were replaced, and their records are permanently lost |

use super::finding::Finding;
use std::sync::{Mutex, MutexGuard};
use storage::{Index, Log, Position};

/// The committed entries that a log has lost and not yet recovered.
#[derive(Debug, Default)]
pub(crate) struct LostEntries(Mutex<LogLossState>);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum LogLossState {
    #[default]
    None,
    /// The entries from `from` through `committed` are missing.
    Missing { from: Index, committed: Position },
    /// The missing entries were replaced by different ones.
    Replaced { from: Index, committed: Position },
}

impl LostEntries {
    /// Compares a newly opened log with its recorded commit position.
    pub(crate) fn detect(log: &Log) -> std::io::Result<Self> {
        let next = log.state().last.map_or(Index::ZERO, |last| last.index.next());
        let state = match log.saved_committed()? {
            Some(committed) if committed.index >= next => {
                LogLossState::Missing { from: next, committed }
            }
            Some(_) | None => LogLossState::None,
        };
        Ok(Self(Mutex::new(state)))
    }

    /// Returns whether entries are missing that may still be recovered.
    pub(crate) fn is_missing(&self) -> bool {
        matches!(*self.state(), LogLossState::Missing { .. })
    }

    /// Checks whether the missing entries were recovered or replaced, once `applied` has reached
    /// them.
    pub(crate) fn check(&self, log: &Log, name: &str, applied: Option<Index>) {
        let LogLossState::Missing { from, committed } = *self.state() else { return };
        if applied < Some(committed.index) {
            return;
        }
        let Some(is_recovered) = has_recovered(log, committed) else { return };
        if is_recovered {
            tracing::info!(group = %log.group(), "{name} has recovered its lost log entries");
            *self.state() = LogLossState::None;
        } else {
            *self.state() = LogLossState::Replaced { from, committed };
            if let Some(finding) = self.finding() {
                tracing::error!(group = %log.group(), "{name}: {finding}");
            }
        }
    }

    pub(crate) fn finding(&self) -> Option<Finding> {
        let (from, committed, is_replaced) = match *self.state() {
            LogLossState::None => return None,
            LogLossState::Missing { from, committed } => (from, committed, false),
            LogLossState::Replaced { from, committed } => (from, committed, true),
        };
        Some(Finding::Short { from, to: committed.index, is_replaced })
    }

    fn state(&self) -> MutexGuard<'_, LogLossState> {
        self.0.lock().expect("nothing panics under this lock")
    }
}

/// Returns whether the log has recovered the lost entry `committed`, or `None` while it has no
/// entry at that index.
fn has_recovered(log: &Log, committed: Position) -> Option<bool> {
    let purged = log.state().purged.map(|marker| marker.position.index);
    if purged >= Some(committed.index) {
        return Some(true);
    }
    // The entry may be absent: a snapshot marker from the leader counts as applied before the log
    // is purged up to it.
    let header = log.header(committed.index).ok().flatten()?;
    Some(header.position == committed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use std::sync::Arc;
    use storage::disk::RealDisk;
    use storage::{
        EngineKind, Entry, EntryKind, GroupId, Marker, Offset, Store, StoreOptions, Term,
    };

    fn position(term: u64, index: u64) -> Position {
        Position { term: Term::new(term), index: Index::new(index) }
    }

    #[test]
    fn lost_entry_is_classified_as_recovered_replaced_or_pending() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(StoreOptions {
            dir: dir.path().to_owned(),
            engine: EngineKind::Segment,
            disk: Arc::new(RealDisk),
            segment_bytes: 1 << 20,
            tail_cache_bytes: 1 << 20,
        })
        .unwrap();
        let log = store.log(GroupId::new(1)).unwrap();
        assert_eq!(has_recovered(&log, position(1, 0)), None, "the leader has not sent it yet");
        let blank =
            Entry { position: position(2, 0), kind: EntryKind::Blank, payload: Bytes::new() };
        log.append(vec![blank], Box::new(drop)).unwrap();
        assert_eq!(has_recovered(&log, position(2, 0)), Some(true));
        assert_eq!(
            has_recovered(&log, position(1, 0)),
            Some(false),
            "a different entry has that index"
        );
        assert_eq!(
            has_recovered(&log, position(2, 5)),
            None,
            "a marker arrived, but the log is not purged"
        );
        log.purge(Marker { position: position(2, 7), next_offset: Offset::ZERO }).unwrap();
        assert_eq!(has_recovered(&log, position(2, 5)), Some(true));
    }
}
