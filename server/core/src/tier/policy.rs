//! Decides what a leader uploads and evicts, and what retention sees of a tiered log. These are
//! pure functions.

use super::format::OBJECT_BYTES_MAX;
use super::state::{Object, Tier};
use crate::retention::Retention;
use storage::{Index, Marker, Offset, Position, SealedEnd, Term};

/// The number of objects from which a list without pages takes only large ones, so that small ones
/// cannot fill it.
const SMALL_OBJECTS_MAX: usize = 4096;
/// The minimum size of a large object. A segment of the default size has at least that many bytes
/// of batches.
const LARGE_OBJECT_BYTES: u64 = OBJECT_BYTES_MAX / 2;
/// Retention deletes whole objects, so segments share one only within this fraction of the
/// retention limits.
const RETENTION_PARTS: u64 = 16;
/// The longest time between the segments of an object, because the retention may be lowered later.
const AGE_SPAN_MS_MAX: u64 = 60_000;

/// The settings of a tiered topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TierPolicy {
    pub retention: Retention,
    /// How long replicas keep the records that are uploaded.
    pub local_retention: Retention,
    pub uploads: bool,
    /// The age at which a segment is sealed.
    pub segment_ms: u64,
}

/// The next object of a partition. It begins at the tier's end, and may be full before `end`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlannedObject {
    pub end: u64,
    pub appended_ms: Option<i64>,
}

impl TierPolicy {
    /// Returns whether the active segment must be sealed although no append is waiting, given the
    /// ages of its first and its last record.
    pub fn is_due_for_sealing(&self, first_age_ms: u64, last_age_ms: u64) -> bool {
        // Ignore a local limit that equals the overall one, because retention then deletes the
        // segment anyway.
        let local_ms =
            self.local_retention.ms.filter(|_| self.local_retention.ms != self.retention.ms);
        self.uploads
            && (first_age_ms > self.segment_ms || local_ms.is_some_and(|ms| last_age_ms > ms))
    }

    /// Chooses among the `sealed` segments that end at or below the last stable offset.
    pub fn next_object(
        &self,
        tier: &Tier,
        sealed: &[SealedEnd],
        stable: u64,
    ) -> Option<PlannedObject> {
        let is_due =
            |it: &&SealedEnd| (tier.end + 1..=stable).contains(&it.marker.next_offset.get());
        let mut due = sealed.iter().filter(|_| self.uploads).filter(is_due);
        let first = due.next()?;
        let has_room = tier.uploads_below > 0 || tier.objects.len() < SMALL_OBJECTS_MAX;
        let bytes_min = if has_room { 0 } else { LARGE_OBJECT_BYTES };
        let share = |limit: Option<u64>| limit.map_or(u64::MAX, |limit| limit / RETENTION_PARTS);
        let span_max = share(self.retention.ms).min(self.segment_ms).min(AGE_SPAN_MS_MAX);
        let mut planned =
            PlannedObject { end: first.marker.next_offset.get(), appended_ms: first.appended_ms };
        let mut bytes = first.bytes;
        for segment in due {
            let age_span =
                segment.appended_ms.zip(first.appended_ms).map(|(new, old)| new.abs_diff(old));
            let fits = bytes + segment.bytes <= OBJECT_BYTES_MAX.min(share(self.retention.bytes))
                && age_span.is_some_and(|span| span <= span_max);
            if !fits && bytes >= bytes_min {
                break;
            }
            bytes += segment.bytes;
            planned.end = segment.marker.next_offset.get();
            planned.appended_ms = planned.appended_ms.max(segment.appended_ms);
        }
        (bytes >= bytes_min).then_some(planned)
    }
}

impl Tier {
    /// Returns the sealed and the active part of the whole log: the objects, and then the local
    /// segments after them.
    ///
    /// No byte may count twice, or `retention.bytes` would delete too much. The segments of this
    /// replica need not end where the objects do, so one that is uploaded in part counts as empty.
    pub fn extent_with(
        &self,
        local_start: u64,
        sealed: &[SealedEnd],
        active: Option<SealedEnd>,
    ) -> (Vec<SealedEnd>, Option<SealedEnd>) {
        let uploaded_end = self.objects.last().map_or(0, |last| last.name.next);
        let mut start = local_start;
        let mut remainder = |segment: &SealedEnd| {
            let end = segment.marker.next_offset.get();
            let bytes =
                if std::mem::replace(&mut start, end) < uploaded_end { 0 } else { segment.bytes };
            (end > uploaded_end).then_some(SealedEnd { bytes, ..*segment })
        };
        let mut whole: Vec<SealedEnd> = self.objects.iter().map(as_segment).collect();
        whole.extend(sealed.iter().filter_map(&mut remainder));
        (whole, active.as_ref().and_then(remainder))
    }
}

fn as_segment(object: &Object) -> SealedEnd {
    // Retention does not look at the position.
    let position = Position { term: Term::new(0), index: Index::ZERO };
    SealedEnd {
        marker: Marker { position, next_offset: Offset::new(object.name.next) },
        max_timestamp: object.summary.max_timestamp.unwrap_or(-1),
        appended_ms: object.appended_ms,
        bytes: object.batch_bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::super::state::tests::tier_with;
    use super::*;

    /// Returns segments of 100 bytes that end at these offsets.
    fn segments(ends: impl IntoIterator<Item = u64>) -> Vec<SealedEnd> {
        tier_with(ends).objects.iter().map(as_segment).collect()
    }

    fn policy(bytes: Option<u64>) -> TierPolicy {
        let retention = Retention { ms: None, bytes };
        TierPolicy { retention, local_retention: retention, uploads: true, segment_ms: 1000 }
    }

    #[test]
    fn records_in_both_tiers_count_once() {
        let active = segments([45]).pop();
        let (sealed, active) = tier_with([10, 20]).extent_with(5, &segments([15, 25, 35]), active);
        let parts =
            sealed.iter().chain(&active).map(|end| (end.marker.next_offset.get(), end.bytes));
        assert!(parts.eq([(10, 100), (20, 100), (25, 0), (35, 100), (45, 100)]));
    }

    #[test]
    fn an_object_has_stable_segments_within_a_part_of_the_retention() {
        let sealed = segments([10, 20, 30, 40]);
        for (retained, stable, end) in [
            (None, 40, Some(40)),
            (None, 39, Some(30)),
            (None, 19, None),
            (Some(3200), 40, Some(30)),
            (Some(0), 40, Some(20)),
        ] {
            let planned = policy(retained).next_object(&tier_with([10]), &sealed, stable);
            assert_eq!(planned.map(|it| it.end), end, "{retained:?} {stable}");
        }
    }

    #[test]
    fn segments_of_different_ages_stay_apart_without_a_retention_limit() {
        let mut sealed = segments([10, 20, 30]);
        sealed[1].appended_ms = Some(1000);
        sealed[2].appended_ms = Some(1001);
        assert_eq!(policy(None).next_object(&tier_with([]), &sealed, 30).unwrap().end, 20);
    }

    #[test]
    fn an_idle_segment_is_sealed_at_its_age_limit_or_the_local_one() {
        let mut policy = policy(None);
        assert!(policy.is_due_for_sealing(1001, 0) && !policy.is_due_for_sealing(1000, 1000));
        policy.local_retention.ms = Some(10);
        assert!(policy.is_due_for_sealing(11, 11) && !policy.is_due_for_sealing(500, 10));
    }

    #[test]
    fn a_long_list_takes_only_large_objects() {
        let tier = tier_with(1..=4096);
        let mut sealed = segments([5000, 6000]);
        assert_eq!(policy(Some(0)).next_object(&tier, &sealed, 6000), None);
        sealed[1].bytes = LARGE_OBJECT_BYTES;
        assert_eq!(policy(Some(0)).next_object(&tier, &sealed, 6000).unwrap().end, 6000);
    }
}
