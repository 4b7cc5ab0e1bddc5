//! Decides whether a trim or compaction explains why the final log lacks a record.
//!
//! Compaction removes a record only for a later one with its key. That one is in the final log,
//! unless it was a tombstone, which takes all earlier records of its key with it.

use super::attempts::Sent;
use super::fate::Status;
use crate::final_state::TopicLog;
use crate::history::{Content, Position};
use std::collections::HashMap;
use std::hash::Hash;

/// Whether a missing record was removed on purpose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Removal {
    Explained,
    /// The history and the log cannot tell.
    Unknown,
    Impossible,
}

/// The last attempts that may have replaced other records of one topic.
pub(super) struct Removals<'a> {
    log: &'a TopicLog,
    by_content: HashMap<Content, &'a Sent<'a>>,
    tombstones: HashMap<u64, &'a Sent<'a>>,
    /// By key, among the attempts whose position has a record.
    present: HashMap<u64, &'a Sent<'a>>,
}

impl<'a> Removals<'a> {
    pub(super) fn new(log: &'a TopicLog, attempts: &'a [Sent<'a>]) -> Self {
        let (by_content, tombstones, present) = Default::default();
        let mut removals = Self { log, by_content, tombstones, present };
        let may_be_stored =
            |it: &&Sent<'_>| matches!(it.attempt.status, Status::Acknowledged | Status::Uncertain);
        for sent in attempts.iter().filter(|_| log.is_compacted).filter(may_be_stored) {
            let Some(key) = sent.record.key else { continue };
            keep_last(&mut removals.by_content, sent.record.content, sent);
            if sent.record.is_tombstone {
                keep_last(&mut removals.tombstones, key, sent);
            }
            if sent.position().is_some_and(|position| log.records.contains_key(&position)) {
                keep_last(&mut removals.present, key, sent);
            }
        }
        removals
    }

    /// Judges an attempt whose record the log does not have.
    pub(super) fn judge(&self, sent: &Sent<'_>) -> Removal {
        if sent.position().is_some_and(|position| self.log.is_trimmed(position)) {
            return Removal::Explained;
        }
        let may_be_trimmed =
            sent.position().is_none() && self.log.starts.values().any(|start| *start > 0);
        match self.by_compaction(sent) {
            Removal::Impossible if may_be_trimmed => Removal::Unknown,
            removal @ (Removal::Explained | Removal::Unknown | Removal::Impossible) => removal,
        }
    }

    fn by_compaction(&self, sent: &Sent<'_>) -> Removal {
        let Some(key) = sent.record.key.filter(|_| self.log.is_compacted) else {
            return Removal::Impossible;
        };
        let may_follow = |other: &&Sent<'_>| !other.precedes(sent);
        let explained_if = |is_replaced, otherwise| {
            if is_replaced { Removal::Explained } else { otherwise }
        };
        if matches!(sent.record.content, Content::Unencoded(_)) {
            // The node encodes this record, so the log may have its key in another encoding.
            return explained_if(self.present.get(&key).is_some_and(may_follow), Removal::Unknown);
        }
        let newest = self.log.newest.get(&key).into_iter().flatten();
        let newest: Vec<Position> = newest
            .map(|(&partition, &offset)| Position { partition, offset })
            .filter(|position| {
                sent.position().is_none_or(|own| own.partition == position.partition)
            })
            .collect();
        if newest.is_empty() {
            let is_deleted = self.tombstones.get(&key).is_some_and(may_follow);
            return explained_if(is_deleted, Removal::Impossible);
        }
        if let Some(own) = sent.position() {
            return explained_if(newest.iter().any(|it| *it > own), Removal::Impossible);
        }
        // Without a position, only the order of the requests shows which record is later.
        let writer = |position| self.by_content.get(self.log.records.get(position)?);
        let has_unknown_writer = newest.iter().any(|position| writer(position).is_none());
        let otherwise = if has_unknown_writer { Removal::Unknown } else { Removal::Impossible };
        explained_if(newest.iter().filter_map(writer).any(may_follow), otherwise)
    }
}

fn keep_last<'a, K: Eq + Hash>(last: &mut HashMap<K, &'a Sent<'a>>, key: K, sent: &'a Sent<'a>) {
    let kept = last.entry(key).or_insert(sent);
    // The history lists its requests in the order in which they ended.
    if (kept.attempt.request, kept.index) < (sent.attempt.request, sent.index) {
        *kept = sent;
    }
}
