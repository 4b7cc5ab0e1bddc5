//! Tracks the acknowledged records and the requests with an unknown outcome, for comparison with
//! the records read back.
//!
//! Memory usage does not depend on the length of the run: one tally, one number per producer, and
//! at most 100,000 requests with an unknown outcome.

use crate::wire::record::{self, Tally};
use cli::exit::Exit;
use cli::failure::Failure;
use cli::size::Count;
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The maximum number of tracked requests with an unknown outcome. A run with more fails, because
/// it proves nothing.
const UNKNOWN_MAX: usize = 100_000;

/// The request outcomes of a run, shared by all its producers.
#[derive(Debug, Default)]
pub(crate) struct WriteOutcomeTracker(Mutex<WriteOutcomeState>);

#[derive(Debug, Default)]
struct WriteOutcomeState {
    acknowledged: Tally,
    /// The record numbers of each request with an unknown outcome, as a map from start to exclusive
    /// end.
    unknown: Arc<BTreeMap<u64, u64>>,
    /// For each producer, the record number after its last completed request, whether acknowledged
    /// or unknown.
    settled: Vec<u64>,
    /// The number of value bytes that have been verified so far.
    verified_bytes: u64,
}

/// The records whose write outcome is unknown.
#[derive(Debug, Clone, Default)]
pub(crate) struct IndeterminateRecords(Arc<BTreeMap<u64, u64>>);

/// A snapshot of the request outcomes while the producers are still running.
#[derive(Debug, Clone, Default)]
pub(crate) struct WriteOutcomeSnapshot {
    unknown: IndeterminateRecords,
    settled: Vec<u64>,
}

/// The tallies of the records read, split by the outcome of their write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub(crate) struct ConsumedTallies {
    /// The records that must exactly match the acknowledged records.
    pub(crate) expected: Tally,
    /// The records that were read although their write outcome was unknown.
    pub(crate) unknown: Tally,
}

/// The comparison of the acknowledged records with the records read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub(crate) struct Comparison {
    pub(crate) acknowledged: Tally,
    pub(crate) consumed: Tally,
    /// The number of records sent in requests with an unknown outcome, and how many of them were
    /// read.
    pub(crate) unknown_sent: u64,
    pub(crate) unknown_consumed: u64,
    /// Whether the counts and hashes match.
    pub(crate) equal: bool,
}

impl WriteOutcomeTracker {
    /// Records an acknowledged request.
    pub(crate) fn record_acknowledged(&self, tally: Tally, numbers: &Range<u64>) {
        let mut state = self.lock();
        state.acknowledged += tally;
        state.settle(numbers);
    }

    /// Records a request with an unknown outcome.
    ///
    /// # Errors
    /// Fails if more than `UNKNOWN_MAX` requests have an unknown outcome.
    pub(crate) fn record_unknown(&self, numbers: &Range<u64>) -> Result<(), Failure> {
        let mut state = self.lock();
        Arc::make_mut(&mut state.unknown).insert(numbers.start, numbers.end);
        state.settle(numbers);
        if state.unknown.len() <= UNKNOWN_MAX {
            return Ok(());
        }
        let reason = format!("more than {UNKNOWN_MAX} requests have an unknown outcome");
        Err(Failure::new(Exit::Unavailable, reason))
    }

    /// Returns the tally of the acknowledged records, and the requests whose outcome is unknown.
    pub(crate) fn totals(&self) -> (Tally, IndeterminateRecords) {
        let state = self.lock();
        (state.acknowledged, IndeterminateRecords(Arc::clone(&state.unknown)))
    }

    /// Returns a snapshot of the outcomes known so far.
    pub(crate) fn snapshot(&self) -> WriteOutcomeSnapshot {
        let state = self.lock();
        WriteOutcomeSnapshot {
            unknown: IndeterminateRecords(Arc::clone(&state.unknown)),
            settled: state.settled.clone(),
        }
    }

    /// Adds to the number of verified value bytes.
    pub(crate) fn record_verified(&self, bytes: u64) {
        self.lock().verified_bytes += bytes;
    }

    /// Returns the number of value bytes that are acknowledged but not yet verified.
    pub(crate) fn unverified_bytes(&self) -> u64 {
        let state = self.lock();
        state.acknowledged.bytes.saturating_sub(state.verified_bytes)
    }

    fn lock(&self) -> MutexGuard<'_, WriteOutcomeState> {
        self.0.lock()
    }
}

impl WriteOutcomeState {
    fn settle(&mut self, numbers: &Range<u64>) {
        let producer = record::producer_id(numbers.start);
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
    pub(crate) fn is_settled(&self, number: u64) -> bool {
        self.settled.get(record::producer_id(number)).is_some_and(|&settled| number < settled)
    }

    /// Returns the records whose outcome is unknown.
    pub(crate) fn unknown(&self) -> &IndeterminateRecords {
        &self.unknown
    }
}

impl IndeterminateRecords {
    fn contains(&self, number: u64) -> bool {
        self.0.range(..=number).next_back().is_some_and(|(_, &end)| number < end)
    }

    fn record_count(&self) -> u64 {
        self.0.iter().map(|(first, end)| end - first).sum()
    }

    /// Returns the number of requests with an unknown outcome.
    pub(crate) fn request_count(&self) -> usize {
        self.0.len()
    }
}

impl ConsumedTallies {
    /// Counts one record, given its value.
    pub(crate) fn add_value(&mut self, value: &[u8], unknown: &IndeterminateRecords) {
        self.add_tally(record::parse_number(value), Tally::of(value), unknown);
    }

    /// Counts one record, given its tally and its number, if it has a valid one.
    pub(crate) fn add_tally(
        &mut self,
        number: Option<u64>,
        tally: Tally,
        unknown: &IndeterminateRecords,
    ) {
        let is_unknown = number.is_some_and(|number| unknown.contains(number));
        let bucket = if is_unknown { &mut self.unknown } else { &mut self.expected };
        *bucket += tally;
    }

    /// Adds the records of another tally.
    pub(crate) fn merge(&mut self, other: Self) {
        self.expected += other.expected;
        self.unknown += other.unknown;
    }
}

impl Comparison {
    /// Compares the acknowledged records with the records read.
    pub(crate) fn new(
        acknowledged: Tally,
        unknown: &IndeterminateRecords,
        consumed: &ConsumedTallies,
    ) -> Self {
        Self {
            acknowledged,
            consumed: consumed.expected,
            unknown_sent: unknown.record_count(),
            unknown_consumed: consumed.unknown.records,
            // Records with an unknown outcome are never resent, so reading more than were sent
            // means duplicates.
            equal: acknowledged == consumed.expected
                && consumed.unknown.records <= unknown.record_count(),
        }
    }

    /// Fails if the records read differ from the acknowledged records.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if self.equal {
            return Ok(());
        }
        let reason = format!(
            "the consumed records differ from the acknowledged records: {}",
            self.summary()
        );
        Err(Failure::new(Exit::Failed, reason))
    }

    /// Formats the result as one sentence.
    pub(crate) fn summary(&self) -> String {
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
        let expected = acknowledged;
        let actual = consumed;
        format!(
            "acknowledged {} records, hash {:016x}; consumed {}, hash {:016x}{unknown}",
            Count(expected.records),
            expected.hash,
            Count(actual.records),
            actual.hash
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::record::RecordWriter;

    #[test]
    fn a_record_is_settled_once_its_request_is() {
        let tracker = WriteOutcomeTracker::default();
        let number =
            |count| RecordWriter::new(3, 64, RecordWriter::filler(64)).next_number() + count;
        assert!(!tracker.snapshot().is_settled(number(0)));
        tracker.record_acknowledged(Tally::default(), &(number(0)..number(10)));
        tracker.record_unknown(&(number(10)..number(12))).unwrap();
        let snapshot = tracker.snapshot();
        assert!(snapshot.is_settled(number(0)) && snapshot.is_settled(number(11)));
        assert!(!snapshot.is_settled(number(12)));
        assert!(!snapshot.is_settled(0), "the record belongs to another producer");
        assert!(snapshot.unknown().contains(number(11)) && !snapshot.unknown().contains(number(9)));
    }

    #[test]
    fn only_acknowledged_records_are_required_to_be_present() {
        let mut writer = RecordWriter::new(1, 64, RecordWriter::filler(64));
        let values: Vec<Vec<u8>> = (0..4)
            .map(|_| {
                let mut value = Vec::new();
                writer.write(7, &mut value);
                value
            })
            .collect();
        let first = record::parse_number(&values[0]).unwrap();
        let tracker = WriteOutcomeTracker::default();
        tracker.record_acknowledged(
            Tally::of(&values[0]) + Tally::of(&values[1]),
            &(first..first + 2),
        );
        tracker.record_unknown(&(first + 2..first + 4)).unwrap();
        let (acknowledged, unknown) = tracker.totals();
        for (read, equal) in [
            (&[0, 1][..], true),
            (&[1, 3, 0], true),
            (&[0, 1, 2, 3], true),
            (&[0, 2, 3], false),
            (&[0, 0, 2], false),
            (&[0, 1, 2, 2, 3], false),
        ] {
            let mut consumed = ConsumedTallies::default();
            for &index in read {
                let value: &Vec<u8> = &values[index];
                consumed.add_value(value, &unknown);
            }
            assert_eq!(Comparison::new(acknowledged, &unknown, &consumed).equal, equal, "{read:?}");
        }
    }
}
