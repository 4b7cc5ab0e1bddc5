//! Ends the transactions of which a copy has some records, when the source has no marker for them.
//!
//! Compaction and retention remove markers. Repacks remove those of aborts, and backups and Kafka
//! sources hide them. The copy may have got a transaction while it was open, so a missing marker
//! does not imply a commit.
//!
//! A transaction has committed if the source still shows one of its copied records, or if its
//! [deletions](super::lost_deletions) prove it. All others are aborted in the copy, which hides
//! nothing that the source has.
//!
//! A marker needs an offset, and takes the next one that has no record. There is one before the
//! producer's next transaction, because the original marker has left its offset empty.

use super::batch::{self, span, to_signed};
use super::log::{Cursor, Log};
use super::lost_deletions::{self, FirstOffsets};
use crate::error::{Error, ErrorKind};
use planted::planted;
use protocol::api::TransactionSpans;
use protocol::batch::{Decision, RecordBatch};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// The markers that a copy has yet to write.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct LostMarkers {
    /// The epoch and the decision, by producer id.
    pending: BTreeMap<i64, (i16, Decision)>,
    /// Whether a marker has taken an offset, which may have been that of another one.
    has_taken_offset: bool,
}

/// Returns whether the marker of an `unfinished` transaction may have been removed from `range`.
/// That leaves an empty offset before the next marker of its producer.
pub(super) fn may_be_missing(
    unfinished: &TransactionSpans,
    batches: &[RecordBatch],
    range: Range<u64>,
) -> bool {
    let mut waiting: BTreeSet<i64> = unfinished.open().keys().copied().collect();
    let mut offset = range.start;
    for batch in batches.iter().filter(|batch| batch.record_count() > 0) {
        if span(batch).start > offset {
            break;
        }
        if batch.is_control() {
            waiting.remove(&batch.producer_id());
        }
        offset = offset.max(span(batch).end);
    }
    !waiting.is_empty() && offset < range.end
}

/// What the source may have removed of the unfinished transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Removed {
    /// Only abort markers.
    Aborts,
    /// Commit markers too.
    Markers,
    /// All markers, and the tombstones of committed transactions.
    Tombstones,
}

/// Decides the `unfinished` transactions of a copy whose offsets `copied` end at or below the last
/// stable offset of the source. Returns no markers if all transactions have committed.
pub(super) async fn find(
    source: &impl Log,
    copy: &impl Log,
    unfinished: &TransactionSpans,
    copied: Range<u64>,
    removed: Removed,
) -> Result<LostMarkers, Error> {
    let mut aborted = FirstOffsets::new();
    for (producer_id, open) in unfinished.open() {
        let is_committed = planted!(CopyTakesAborted)
            || shows_record(source, copy, *producer_id, open.first_offset..copied.end).await?;
        if !is_committed {
            aborted.insert(*producer_id, open.first_offset);
        }
    }
    if removed == Removed::Tombstones && !aborted.is_empty() {
        let markers = unfinished.open().len();
        let commits = lost_deletions::find_commits(source, copy, copied, &aborted, markers).await?;
        aborted.retain(|producer_id, _| !commits.contains(producer_id));
    }
    // The source still delivers the commit markers that it has. If no transaction has aborted, the
    // caller commits all of them without markers.
    let writes_commits = removed != Removed::Aborts && !aborted.is_empty();
    let mut pending = BTreeMap::new();
    for (producer_id, open) in unfinished.open() {
        if aborted.contains_key(producer_id) {
            pending.insert(*producer_id, (open.epoch, Decision::Abort));
        } else if writes_commits {
            pending.insert(*producer_id, (open.epoch, Decision::Commit));
        }
    }
    Ok(LostMarkers { pending, has_taken_offset: false })
}

/// Returns whether `source` shows a record that the producer's transaction has in `copy`.
async fn shows_record(
    source: &impl Log,
    copy: &impl Log,
    producer_id: i64,
    offsets: Range<u64>,
) -> Result<bool, Error> {
    let mut shown = Cursor::new(source, offsets.clone());
    let mut from = offsets.start;
    while from < offsets.end {
        let page = Box::pin(copy.read_undecided(from, u64::MAX)).await?;
        let is_own = |it: &&RecordBatch| it.is_transactional() && it.producer_id() == producer_id;
        for own in page.batches.iter().filter(is_own) {
            let records = batch::records(own);
            for (offset, _) in
                records.map_err(|error| batch::corruption_failure(&copy.name(), &error))?
            {
                if shown.seek(offset).await?.is_some() {
                    return Ok(true);
                }
            }
        }
        if page.next <= from {
            let message = format!("{} cannot be read at offset {from}", copy.name());
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        from = page.next;
    }
    Ok(false)
}

impl LostMarkers {
    pub(super) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Moves markers into the first offsets of `range` that have no batch. Returns the offset after
    /// the last marker once none is left, so that the later empty offsets remain for tombstones.
    pub(super) fn insert(
        &mut self,
        name: &str,
        batches: &mut Vec<RecordBatch>,
        range: &Range<u64>,
    ) -> Result<Option<u64>, Error> {
        if self.is_empty() {
            return Ok(None);
        }
        batches.retain(|batch| batch.record_count() > 0);
        let (mut offset, mut index) = (range.start, 0);
        while offset < range.end && !self.is_empty() {
            let rest = batches.get(index..).unwrap_or_default();
            if let Some(next) = rest.first().filter(|batch| span(batch).start <= offset) {
                self.pass(name, next)?;
                offset = offset.max(span(next).end);
            } else {
                batches.insert(index, self.take_most_urgent(rest, offset));
                offset += 1;
            }
            index += 1;
        }
        Ok(self.is_empty().then_some(offset.min(range.end)))
    }

    /// Accounts for a batch of the source. If a marker is still pending for its producer, no offset
    /// was empty before the batch, so the transaction continues and the source has its marker.
    fn pass(&mut self, name: &str, batch: &RecordBatch) -> Result<(), Error> {
        if !batch.is_transactional() {
            return Ok(());
        }
        let Some((_, decision)) = self.pending.remove(&batch.producer_id()) else { return Ok(()) };
        if !self.has_taken_offset || batch.decision().is_ok_and(|it| it == Some(decision)) {
            return Ok(());
        }
        let message = format!(
            "{name} cannot end a transaction, because the source no longer has its marker and no \
             offset is free for one"
        );
        Err(Error::new(ErrorKind::Conflict, message)
            .hint("delete the topic in the target cluster, so that it is copied again"))
    }

    /// Returns the marker of the producer whose next batch comes first in `later`.
    fn take_most_urgent(&mut self, later: &[RecordBatch], offset: u64) -> RecordBatch {
        let producers =
            later.iter().filter(|batch| batch.is_transactional()).map(RecordBatch::producer_id);
        let mut producers = producers.chain(self.pending.keys().copied());
        let urgent = producers.find_map(|id| Some((id, *self.pending.get(&id)?)));
        let (producer_id, (epoch, decision)) = urgent.expect("a marker is pending");
        self.pending.remove(&producer_id);
        self.has_taken_offset = true;
        RecordBatch::marker(producer_id, epoch, decision, -1).with_base_offset(to_signed(offset))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{Compression, Record};

    /// Parses one character for each offset: `-` for none, `p` for a plain record, and a digit for
    /// a transactional record of that producer.
    fn batches(log: &str) -> Vec<RecordBatch> {
        let batch = |(offset, symbol): (i64, char)| {
            let plain = RecordBatch::build(&[Record::default()], Compression::None);
            let batch = match symbol.to_digit(10) {
                Some(id) => plain.with_producer(id.into(), 0, -1).into_transactional(),
                None => plain,
            };
            (symbol != '-').then(|| batch.with_base_offset(offset))
        };
        (0..).zip(log.chars()).filter_map(batch).collect()
    }

    #[test]
    fn a_marker_may_be_missing_only_at_an_empty_offset_before_the_transaction_ends() {
        let mut unfinished = TransactionSpans::default();
        unfinished.write(1, 0, 0);
        for (log, marker_at, expected) in [
            ("p12", None, false),
            ("p-1", None, true),
            ("1p-", None, true),
            ("1--p", Some(1), false),
            ("1--p", Some(2), true),
        ] {
            let mut batches = batches(log);
            let marker = |at| RecordBatch::marker(1, 0, Decision::Commit, -1).with_base_offset(at);
            batches.extend(marker_at.map(marker));
            batches.sort_by_key(RecordBatch::base_offset);
            let range = 0..log.len().try_into().unwrap();
            assert_eq!(
                may_be_missing(&unfinished, &batches, range),
                expected,
                "{log} {marker_at:?}"
            );
        }
    }

    #[test]
    fn markers_take_the_first_empty_offsets_in_the_order_of_need() {
        for (log, producers, expected) in [
            ("p-p-", &[1][..], Some((vec![(1, 1)], Some(2)))),
            ("pp", &[1], Some((vec![], None))),
            ("-2-1", &[1, 2], Some((vec![(0, 2), (2, 1)], Some(3)))),
            ("-p", &[1, 2], Some((vec![(0, 1)], None))),
            // The transaction continues, so its marker is still to come.
            ("p1-", &[1], Some((vec![], Some(2)))),
            ("-12", &[1, 2], None),
        ] {
            let pending = producers.iter().map(|id| (*id, (0, Decision::Abort))).collect();
            let mut lost = LostMarkers { pending, has_taken_offset: false };
            let mut batches = batches(log);
            let end = lost.insert("t-0", &mut batches, &(0..log.len().try_into().unwrap()));
            let markers = batches.iter().filter(|batch| batch.is_control());
            let markers: Vec<_> = markers.map(|it| (it.base_offset(), it.producer_id())).collect();
            assert_eq!(end.ok().map(|end| (markers, end)), expected, "{log}");
        }
    }
}
