//! Tracks the acknowledged records and the requests with an unknown outcome, for comparison with the records read back.
//!
//! Memory usage does not depend on the length of the run: one tally, one number per producer, and at most 100,000
//! requests with an unknown outcome.

use crate::bench::wire::record::{self, Tally};
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use crate::cli::size::Count;
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The maximum number of tracked requests with an unknown outcome. A run with more fails, because it proves nothing.
const UNKNOWN_MAX: usize = 100_000;

/// The request outcomes of a run, shared by all its producers.
#[derive(Debug, Default)]
pub(in crate::bench) struct WriteOutcomeTracker(Mutex<WriteOutcomeState>);

#[derive(Debug, Default)]
struct WriteOutcomeState {
    acknowledged: Tally,
    /// The record numbers of each request with an unknown outcome, as a map from start to exclusive end.
    unknown: Arc<BTreeMap<u64, u64>>,
    /// For each producer, the record number after its last completed request, whether acknowledged or unknown.
    settled: Vec<u64>,
    /// The number of value bytes that have been verified so far.
    compared_bytes: u64,
}

/// The records whose write outcome is unknown.
#[derive(Debug, Clone, Default)]
pub(in crate::bench) struct IndeterminateRecords(Arc<BTreeMap<u64, u64>>);

/// A snapshot of the request outcomes while the producers are still running.
#[derive(Debug, Clone, Default)]
pub(in crate::bench) struct WriteOutcomeSnapshot {
    unknown: IndeterminateRecords,
    settled: Vec<u64>,
}

/// The tallies of the records read, split by the outcome of their write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub(in crate::bench) struct ConsumedTallies {
    /// The records that must exactly match the acknowledged records.
    pub(in crate::bench) expected: Tally,
    /// The records that were read although their write outcome was unknown.
    pub(in crate::bench) unknown: Tally,
}

/// The comparison of the acknowledged records with the records read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(in crate::bench) struct Comparison {
    pub(in crate::bench) acknowledged: Tally,
    pub(in crate::bench) consumed: Tally,
    /// The number of records sent in requests with an unknown outcome, and how many of them were read.
    pub(in crate::bench) unknown_sent: u64,
    pub(in crate::bench) unknown_consumed: u64,
    /// Whether the counts and hashes match.
    pub(in crate::bench) equal: bool,
}

impl WriteOutcomeTracker {
    /// Records an acknowledged request.
    pub(in crate::bench) fn acknowledged(&self, tally: Tally, numbers: &Range<u64>) {
        let mut pages = self.pages();
        pages.acknowledged += tally;
        pages.settle(numbers);
    }

    /// Records a request with an unknown outcome.
    ///
    /// # Errors
    /// Fails if more than `UNKNOWN_MAX` requests have an unknown outcome.
    pub(in crate::bench) fn unknown(&self, numbers: &Range<u64>) -> Result<(), Failure> {
        let mut pages = self.pages();
        Arc::make_mut(&mut pages.unknown).insert(numbers.start, numbers.end);
        pages.settle(numbers);
        if pages.unknown.len() <= UNKNOWN_MAX {
            return Ok(());
        }
        let why = format!("more than {UNKNOWN_MAX} requests have an unknown outcome");
        Err(Failure::new(Exit::Unavailable, why))
    }

    /// Returns the tally of the acknowledged records, and the requests whose outcome is unknown.
    pub(in crate::bench) fn close(&self) -> (Tally, IndeterminateRecords) {
        let pages = self.pages();
        (pages.acknowledged, IndeterminateRecords(Arc::clone(&pages.unknown)))
    }

    /// Returns a snapshot of the outcomes known so far.
    pub(in crate::bench) fn so_far(&self) -> WriteOutcomeSnapshot {
        let pages = self.pages();
        WriteOutcomeSnapshot {
            unknown: IndeterminateRecords(Arc::clone(&pages.unknown)),
            settled: pages.settled.clone(),
        }
    }

    /// Adds to the number of verified value bytes.
    pub(in crate::bench) fn compared(&self, bytes: u64) {
        self.pages().compared_bytes += bytes;
    }

    /// Returns the number of value bytes that are acknowledged but not yet verified.
    pub(in crate::bench) fn ahead_bytes(&self) -> u64 {
        let pages = self.pages();
        pages.acknowledged.bytes.saturating_sub(pages.compared_bytes)
    }

    fn pages(&self) -> MutexGuard<'_, WriteOutcomeState> {
        self.0.lock()
    }
}

impl WriteOutcomeState {
    fn settle(&mut self, numbers: &Range<u64>) {
        let producer = record::producer(numbers.start);
        if self.settled.len() <= producer {
            self.settled.resize(producer + 1, 0);
        }
        if let Some(settled) = self.settled.get_mut(producer) {
            *settled = numbers.end;
        }
    }
}

impl WriteOutcomeSnapshot {
    /// Returns whether the request that contained this record has completed.
    pub(in crate::bench) fn is_settled(&self, number: u64) -> bool {
        self.settled.get(record::producer(number)).is_some_and(|&settled| number < settled)
    }

    /// Returns the records whose outcome is unknown.
    pub(in crate::bench) fn unknown(&self) -> &IndeterminateRecords {
        &self.unknown
    }
}

impl IndeterminateRecords {
    fn contains(&self, number: u64) -> bool {
        self.0.range(..=number).next_back().is_some_and(|(_, &end)| number < end)
    }

    fn records(&self) -> u64 {
        self.0.iter().map(|(first, end)| end - first).sum()
    }

    /// Returns the number of requests with an unknown outcome.
    pub(in crate::bench) fn requests(&self) -> usize {
        self.0.len()
    }
}

impl ConsumedTallies {
    /// Counts one record, given its value.
    pub(in crate::bench) fn take(&mut self, value: &[u8], unknown: &IndeterminateRecords) {
        self.count(record::number(value), Tally::of(value), unknown);
    }

    /// Counts one record, given its tally and its number, if it has a valid one.
    pub(in crate::bench) fn count(
        &mut self,
        number: Option<u64>,
        tally: Tally,
        unknown: &IndeterminateRecords,
    ) {
        let is_unknown = number.is_some_and(|number| unknown.contains(number));
        let column = if is_unknown { &mut self.unknown } else { &mut self.expected };
        *column += tally;
    }

    /// Adds the records of another tally.
    pub(in crate::bench) fn add(&mut self, other: Self) {
        self.expected += other.expected;
        self.unknown += other.unknown;
    }
}

impl Comparison {
    /// Compares the acknowledged records with the records read.
    pub(in crate::bench) fn new(
        acknowledged: Tally,
        unknown: &IndeterminateRecords,
        consumed: &ConsumedTallies,
    ) -> Self {
        Self {
            acknowledged,
            consumed: consumed.expected,
            unknown_sent: unknown.records(),
            unknown_consumed: consumed.unknown.records,
            // Records with an unknown outcome are never resent, so reading more than were sent means duplicates.
            equal: acknowledged == consumed.expected
                && consumed.unknown.records <= unknown.records(),
        }
    }

    /// Fails if the records read differ from the acknowledged records.
    pub(in crate::bench) fn check(&self) -> Result<(), Failure> {
        if self.equal {
            return Ok(());
        }
        let why =
            format!("the consumed records differ from the acknowledged records: {}", self.shown());
        Err(Failure::new(Exit::Failed, why))
    }

    /// Formats the result as one sentence.
    pub(in crate::bench) fn shown(&self) -> String {
        let Self { acknowledged, consumed, .. } = self;
        let unknown = match self.unknown_sent {
            0 => String::new(),
            sent => format!(
                "; of {sent} records with an unknown outcome, {} were found",
                self.unknown_consumed
            ),
        };
        if self.equal {
            let Tally { records, hash, .. } = acknowledged;
            let records = Count(*records);
            return format!(
                "the consumed records match the acknowledged records: {records} records, hash {hash:016x}{unknown}"
            );
        }
        let (a, c) = (acknowledged, consumed);
        format!(
            "acknowledged {} records, hash {:016x}; consumed {}, hash {:016x}{unknown}",
            Count(a.records),
            a.hash,
            Count(c.records),
            c.hash
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::wire::record::RecordWriter;

    #[test]
    fn a_record_is_settled_once_its_request_is() {
        let ledger = WriteOutcomeTracker::default();
        let number = |count| RecordWriter::new(3, 64, RecordWriter::filler(64)).next() + count;
        assert!(!ledger.so_far().is_settled(number(0)));
        ledger.acknowledged(Tally::default(), &(number(0)..number(10)));
        ledger.unknown(&(number(10)..number(12))).unwrap();
        let so_far = ledger.so_far();
        assert!(so_far.is_settled(number(0)) && so_far.is_settled(number(11)));
        assert!(!so_far.is_settled(number(12)));
        assert!(!so_far.is_settled(0), "the record belongs to another producer");
        assert!(so_far.unknown().contains(number(11)) && !so_far.unknown().contains(number(9)));
    }

    #[test]
    fn only_acknowledged_records_are_required_to_be_present() {
        let mut pen = RecordWriter::new(1, 64, RecordWriter::filler(64));
        let values: Vec<Vec<u8>> = (0..4)
            .map(|_| {
                let mut value = Vec::new();
                pen.write(7, &mut value);
                value
            })
            .collect();
        let first = record::number(&values[0]).unwrap();
        let ledger = WriteOutcomeTracker::default();
        ledger.acknowledged(Tally::of(&values[0]) + Tally::of(&values[1]), &(first..first + 2));
        ledger.unknown(&(first + 2..first + 4)).unwrap();
        let (acknowledged, unknown) = ledger.close();
        for (read, equal) in [
            (&[0, 1][..], true),
            (&[1, 3, 0], true),
            (&[0, 1, 2, 3], true),
            (&[0, 2, 3], false),
            (&[0, 0, 2], false),
            (&[0, 1, 2, 2, 3], false),
        ] {
            let mut consumed = ConsumedTallies::default();
            for &at in read {
                let value: &Vec<u8> = &values[at];
                consumed.take(value, &unknown);
            }
            assert_eq!(Comparison::new(acknowledged, &unknown, &consumed).equal, equal, "{read:?}");
        }
    }
}
