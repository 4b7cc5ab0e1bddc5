//! Retention by age and size. The partition leader decides with a pure function, and the decision
//! takes effect as a replicated trim.
//!
//! Only whole segments are deleted, oldest first, and never a record at or above the high
//! watermark. Starting at the log start offset, the first matching row applies to each segment,
//! until a segment is kept:
//!
//! | segment | action |
//! |---|---|
//! | ends at or below the log start offset, or has no records | skip |
//! | ends above the high watermark | keep |
//! | its newest record was appended more than `retention.ms` ago | delete |
//! | is sealed, and at least `retention.bytes` remain without it | delete |
//! | any other | keep |
//!
//! These are Kafka's rules (`UnifiedLog.deleteOldSegments`). `retention.bytes` is the minimum that
//! remains, and counts only record batches. A [pack](storage::pack) is treated like a segment. The
//! age limit also applies to the active segment, so that an idle topic does not keep its last
//! records forever. Trimming the whole log starts a new segment (see [`storage::EntryKind::Trim`]),
//! which allows the last one to be deleted.
//!
//! Unlike in Kafka, a record's age is measured from its append time, not from the producer's
//! timestamp. Records imported with old timestamps are therefore retained as long as any others,
//! and a timestamp in the future cannot block deletion. Record timestamps are used only for
//! segments that were sealed without a recorded append time.

use storage::{Offset, SealedEnd, planted};

/// The retention limits of a topic. `None` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retention {
    /// The age after which records are deleted, in milliseconds.
    pub ms: Option<u64>,
    /// The minimum number of bytes retained per partition.
    pub bytes: Option<u64>,
}

/// The segments and offset range of a partition's log on its leader.
#[derive(Debug, Clone, Copy)]
pub struct Extent<'a> {
    /// The ends of sealed segments, ascending.
    pub sealed: &'a [SealedEnd],
    /// The end of the active segment, if it has entries.
    pub active: Option<SealedEnd>,
    /// The first offset that can be read.
    pub log_start: Offset,
    /// The offset after the last committed record.
    pub high_watermark: Offset,
}

impl Retention {
    /// Returns the new log start offset, or `None` if nothing is due for deletion.
    pub fn trim_to(&self, log: Extent<'_>, now_ms: i64) -> Option<Offset> {
        // Segments that end below the log start offset are already being deleted.
        let is_retained = |end: &&SealedEnd| end.marker.next_offset > log.log_start;
        let sealed = log.sealed.iter().filter(is_retained);
        let active = log.active.as_ref().filter(is_retained);
        let mut bytes: u64 = sealed.clone().chain(active).map(|end| end.bytes).sum();
        let mut start = log.log_start;
        let segments = sealed.map(|end| (end, true)).chain(active.map(|end| (end, false)));
        for (end, is_sealed) in segments {
            let remaining = bytes.saturating_sub(end.bytes);
            let has_records = end.marker.next_offset > start;
            let mut is_deletable =
                self.is_expired(end, now_ms) || (is_sealed && self.meets_size_limit(remaining));
            if planted!(RetentionTooFar) {
                is_deletable |= is_sealed;
            }
            if end.marker.next_offset > log.high_watermark || (has_records && !is_deletable) {
                break;
            }
            start = end.marker.next_offset;
            bytes = remaining;
        }
        (start > log.log_start).then_some(start)
    }

    /// Returns when the records of a log would be removed if it received no others.
    pub fn removals(&self, log: Extent<'_>) -> Removals {
        let sealed = log.sealed.iter().map(|end| (end, true));
        let segments = sealed.chain(log.active.iter().map(|end| (end, false)));
        let segments = segments.filter(|(end, _)| end.marker.next_offset > log.log_start);
        let mut remaining: u64 = segments.clone().map(|(end, _)| end.bytes).sum();
        let mut steps = vec![(log.log_start.get(), i64::MIN)];
        for (end, is_sealed) in segments {
            remaining -= end.bytes;
            let at_ms = match newest_ms(end).zip(self.ms) {
                _ if is_sealed && self.meets_size_limit(remaining) => i64::MIN,
                Some((newest, limit)) => newest.saturating_add_unsigned(limit),
                None => i64::MAX,
            };
            // Skip a segment without records, so that it does not delay the removal of later ones.
            if let Some(&(start, previous_ms)) = steps.last()
                && end.marker.next_offset.get() > start
            {
                steps.push((end.marker.next_offset.get(), at_ms.max(previous_ms)));
            }
        }
        Removals(steps)
    }

    /// Returns whether these limits can remove a record sooner than `other` does.
    pub fn is_stricter_than(&self, other: &Self) -> bool {
        let is_lower = |own: Option<u64>, other: Option<u64>| {
            own.is_some_and(|own| other.is_none_or(|other| own < other))
        };
        is_lower(self.ms, other.ms) || is_lower(self.bytes, other.bytes)
    }

    fn is_expired(&self, end: &SealedEnd, now_ms: i64) -> bool {
        let age = newest_ms(end).and_then(|newest| u64::try_from(now_ms.checked_sub(newest)?).ok());
        self.ms.zip(age).is_some_and(|(limit, age)| age > limit)
    }

    fn meets_size_limit(&self, bytes: u64) -> bool {
        self.bytes.is_some_and(|limit| bytes >= limit)
    }
}

/// Returns the time from which the age of a segment counts.
fn newest_ms(end: &SealedEnd) -> Option<i64> {
    end.appended_ms.or(Some(end.max_timestamp).filter(|time| *time >= 0))
}

/// Ascending offsets, each with the time by which the records below it are removed.
#[derive(Debug, Clone)]
pub struct Removals(Vec<(u64, i64)>);

impl Removals {
    /// Removes the records below `end` at once, and no others.
    pub fn below(end: u64) -> Self {
        Self(vec![(end, i64::MIN)])
    }

    /// Returns when the record at an offset is removed, in milliseconds since the Unix epoch.
    pub fn time_of(&self, offset: u64) -> i64 {
        let step = self.0.get(self.0.partition_point(|(end, _)| *end <= offset));
        step.map_or(i64::MAX, |(_, at_ms)| *at_ms)
    }

    /// Returns the log start after the next removal, and its time.
    pub fn first(&self) -> Option<(u64, i64)> {
        self.0.get(1).copied().filter(|(_, at_ms)| *at_ms < i64::MAX)
    }

    /// Returns the offset from which no record is removed before `time_ms`.
    pub fn end_before(&self, time_ms: i64) -> u64 {
        self.0.iter().rfind(|(_, at_ms)| *at_ms < time_ms).map_or(0, |(end, _)| *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::{Index, Marker, Position, Term};

    const NOW: i64 = 10_000;
    const NONE: Retention = Retention { ms: None, bytes: None };

    #[test]
    fn retention_is_stricter_if_either_limit_is_lower() {
        let current = Retention { ms: Some(10), bytes: None };
        for (ms, bytes, expected) in [
            (Some(10), None, false),
            (Some(11), None, false),
            (None, None, false),
            (Some(9), None, true),
            (None, Some(1), true),
        ] {
            let planned = Retention { ms, bytes };
            assert_eq!(planned.is_stricter_than(&current), expected, "{planned:?}");
        }
    }

    /// Returns a 100-byte segment with this end offset and maximum timestamp.
    fn segment(next_offset: u64, max_timestamp: i64) -> SealedEnd {
        let position = Position::new(Term::new(1), Index::new(next_offset));
        let marker = Marker { position, next_offset: Offset::new(next_offset) };
        SealedEnd { marker, max_timestamp, appended_ms: None, bytes: 100 }
    }

    /// Returns the trim offset for a log with offsets `start` to `high` whose last segment is
    /// active.
    fn trim(retention: Retention, segments: &[(u64, i64)], start: u64, high: u64) -> Option<u64> {
        let mut sealed: Vec<SealedEnd> =
            segments.iter().map(|&(end, timestamp)| segment(end, timestamp)).collect();
        let active = sealed.pop();
        let log_start = Offset::new(start);
        let high_watermark = Offset::new(high);
        let log = Extent { sealed: &sealed, active, log_start, high_watermark };
        retention.trim_to(log, NOW).map(Offset::get)
    }

    fn by_age(ms: u64) -> Retention {
        Retention { ms: Some(ms), ..NONE }
    }

    fn by_size(bytes: u64) -> Retention {
        Retention { bytes: Some(bytes), ..NONE }
    }

    const SEGMENTS: [(u64, i64); 4] = [(10, 1_000), (20, 2_000), (30, 3_000), (40, 4_000)];

    #[test]
    fn without_limits_everything_is_kept() {
        assert_eq!(trim(NONE, &SEGMENTS, 0, 40), None);
    }

    #[test]
    fn a_segment_is_deleted_when_its_newest_record_expires() {
        assert_eq!(trim(by_age(9_000), &SEGMENTS, 0, 40), None, "the age must exceed the limit");
        assert_eq!(trim(by_age(8_999), &SEGMENTS, 0, 40), Some(10));
        assert_eq!(trim(by_age(7_500), &SEGMENTS, 0, 40), Some(20));
    }

    #[test]
    fn time_retention_also_deletes_the_active_segment() {
        assert_eq!(trim(by_age(5_000), &SEGMENTS, 0, 40), Some(40));
        assert_eq!(trim(by_age(5_000), &SEGMENTS[..1], 0, 10), Some(10));
    }

    #[test]
    fn an_unexpired_segment_prevents_deletion_of_later_segments() {
        let mixed = [(10, 1_000), (20, 9_999), (30, 1_000), (40, 1_000)];
        assert_eq!(trim(by_age(5_000), &mixed, 0, 40), Some(10));
    }

    #[test]
    fn a_timestamp_in_the_future_is_not_old() {
        assert_eq!(trim(by_age(0), &[(10, NOW + 1), (20, i64::MAX)], 0, 20), None);
    }

    #[test]
    fn a_segment_is_deleted_only_if_retention_bytes_remain_without_it() {
        assert_eq!(trim(by_size(400), &SEGMENTS, 0, 40), None);
        assert_eq!(trim(by_size(301), &SEGMENTS, 0, 40), None);
        assert_eq!(trim(by_size(300), &SEGMENTS, 0, 40), Some(10));
        assert_eq!(trim(by_size(150), &SEGMENTS, 0, 40), Some(20));
    }

    #[test]
    fn size_retention_never_deletes_the_active_segment() {
        assert_eq!(trim(by_size(0), &SEGMENTS, 0, 40), Some(30));
    }

    #[test]
    fn nothing_above_the_high_watermark_is_deleted() {
        assert_eq!(trim(by_age(0), &SEGMENTS, 0, 29), Some(20));
        assert_eq!(trim(by_size(0), &SEGMENTS, 0, 9), None);
        assert_eq!(trim(by_age(0), &SEGMENTS, 0, 39), Some(30), "the active segment is kept too");
    }

    #[test]
    fn segments_below_the_log_start_do_not_count_toward_retention() {
        assert_eq!(trim(by_size(200), &SEGMENTS, 20, 40), None);
        assert_eq!(trim(by_size(100), &SEGMENTS, 20, 40), Some(30));
        assert_eq!(trim(by_age(0), &SEGMENTS, 40, 40), None);
        assert_eq!(
            trim(by_size(200), &SEGMENTS, 15, 40),
            Some(20),
            "a partial segment counts in full"
        );
    }

    #[test]
    fn retention_skips_empty_segments() {
        let blank = [(10, 1_000), (10, -1), (20, 1_000), (30, 9_999)];
        assert_eq!(trim(by_age(5_000), &blank, 0, 30), Some(20));
    }

    #[test]
    fn records_without_a_timestamp_never_age() {
        assert_eq!(trim(by_age(0), &[(10, -1), (20, 1_000)], 0, 20), None);
        assert_eq!(trim(by_size(100), &[(10, -1), (20, 1_000)], 0, 20), Some(10));
    }

    #[test]
    fn record_age_uses_append_time_regardless_of_the_producer_timestamp() {
        for timestamp in [-1, 0, 1_000, NOW, i64::MAX] {
            let trim_if_appended_at = |appended_ms| {
                let sealed =
                    [SealedEnd { appended_ms: Some(appended_ms), ..segment(10, timestamp) }];
                let log_start = Offset::ZERO;
                let high_watermark = Offset::new(10);
                let log = Extent { sealed: &sealed, active: None, log_start, high_watermark };
                by_age(500).trim_to(log, NOW)
            };
            assert_eq!(trim_if_appended_at(NOW - 500), None, "{timestamp}");
            assert_eq!(trim_if_appended_at(NOW - 501), Some(Offset::new(10)), "{timestamp}");
        }
    }

    #[test]
    fn the_stricter_of_both_limits_holds() {
        let both = |ms, bytes| Retention { ms: Some(ms), bytes: Some(bytes) };
        assert_eq!(trim(both(7_500, 400), &SEGMENTS, 0, 40), Some(20));
        assert_eq!(trim(both(9_000, 200), &SEGMENTS, 0, 40), Some(20));
    }
}
