//! Decides which topics a low disk rejects before it is full. The decisions are pure.
//!
//! The *margin* is the space between the low and the full threshold. Growth is measured against
//! the margin instead of time, so the rules hold for any disk size and any write rate. A topic
//! becomes a *runaway* when all of these apply:
//!
//! - Half of the margin is used, so retention and eviction have had their chance.
//! - Its recent growth is a significant part of the margin, and dwarfs that of the other topics.
//! - Its `retention.bytes` would not stop it before the disk is full.
//! - The disk has another topic, which benefits.
//!
//! A rejected topic does not grow, so only free space or a size limit readmits it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use uuid::Uuid;

/// The maximum number of runaway topics on one disk.
const RUNAWAYS_MAX: usize = 16;
/// A runaway grows at least this many times as much as all slower topics together.
const DOMINANCE: u64 = 3;
/// Recent growth covers the last 1/N of the margin that topics have used.
const RECENT_DIVISOR: u64 = 4;
/// A runaway has recently grown by at least 1/N of the margin.
const GROWTH_DIVISOR: u64 = 8;
/// A runaway is readmitted once it has shrunk by 1/N of the margin, or no more than that is used.
const RELIEF_DIVISOR: u64 = 4;

/// The free space of a low disk, in bytes above the full threshold.
#[derive(Debug, Clone, Copy)]
pub(super) struct Headroom {
    pub left: u64,
    /// The value of `left` at the low threshold.
    pub margin: u64,
}

/// The replicas of one topic on a disk.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TopicSize {
    pub replicas: usize,
    pub bytes: u64,
    /// How much they can grow before retention deletes from them, or `u64::MAX` without a bound.
    pub(super) growth_max: u64,
}

/// The growth of a topic since the disk became low.
#[derive(Debug, Default)]
pub(super) struct TopicGrowth {
    pub size: TopicSize,
    /// The bytes above its smallest size.
    pub added: u64,
    /// The part of `added` that newer growth of any topic has not displaced.
    recent: u64,
    /// The deleted bytes that it may replace without counting as growing, as in a steady state.
    credit: u64,
    /// Its size when it became a runaway, while it is one.
    rejected_at: Option<u64>,
}

impl TopicGrowth {
    pub(super) fn is_runaway(&self) -> bool {
        self.rejected_at.is_some()
    }

    fn record(&mut self, size: TopicSize, Headroom { left, margin }: Headroom) {
        let previous = std::mem::replace(&mut self.size, size);
        // Ignore the change in size when a replica arrives or leaves, because neither producers nor
        // retention caused it.
        let before = if previous.replicas == size.replicas { previous.bytes } else { size.bytes };
        let grown = size.bytes.saturating_sub(before);
        let shrunk = before.saturating_sub(size.bytes);
        self.added = (self.added + grown).saturating_sub(shrunk);
        if let Some(rejected_at) = self.rejected_at {
            let relief = margin / RELIEF_DIVISOR;
            let has_shrunk = rejected_at.saturating_sub(size.bytes) >= relief;
            if has_shrunk || left >= margin - relief || size.growth_max < left {
                self.rejected_at = None;
            }
        } else {
            self.recent = (self.recent + grown.saturating_sub(self.credit)).saturating_sub(shrunk);
            // Cap the credit, or one large trim would hide a later runaway.
            self.credit = (self.credit + shrunk).saturating_sub(grown).min(margin / 2);
        }
    }
}

/// The growth of the topics on a disk since it became low.
#[derive(Debug, Default)]
pub(super) struct Growth(BTreeMap<Uuid, TopicGrowth>);

impl Growth {
    pub(super) fn topics(&self) -> impl Iterator<Item = (Uuid, &TopicGrowth)> {
        self.0.iter().map(|(id, topic)| (*id, topic))
    }

    /// Records the sizes of all topics on the disk, and updates the runaways.
    pub(super) fn record(&mut self, sizes: &BTreeMap<Uuid, TopicSize>, headroom: Headroom) {
        let runaways = self.runaway_count();
        self.0.retain(|id, _| sizes.contains_key(id));
        for (id, size) in sizes {
            self.0.entry(*id).or_default().record(*size, headroom);
        }
        if self.runaway_count() < runaways {
            // Forget the recent growth after a readmission. The other topics grew fastest only
            // because the readmitted one was rejected.
            self.decay(0);
        }
        self.reject_runaways(headroom);
        self.decay(headroom.margin / RECENT_DIVISOR);
    }

    fn runaway_count(&self) -> usize {
        self.0.values().filter(|topic| topic.is_runaway()).count()
    }

    fn reject_runaways(&mut self, Headroom { left, margin }: Headroom) {
        let (rejected, mut admitted): (Vec<_>, Vec<_>) =
            self.0.values_mut().partition(|topic| topic.is_runaway());
        // The remaining topics are meant to use the space that a rejection has saved. A further
        // rejection therefore needs a fuller disk, and another topic that is being written.
        let is_first = rejected.is_empty();
        admitted.retain(|topic| is_first || topic.added > 0);
        if margin == 0 || left >= margin / if is_first { 2 } else { 4 } || admitted.len() < 2 {
            return;
        }
        admitted.sort_by_key(|topic| Reverse(topic.recent));
        let recent: Vec<u64> = admitted.iter().map(|topic| topic.recent).collect();
        let count = dominant_count(&recent, margin / GROWTH_DIVISOR);
        let unbounded = admitted.into_iter().take(count).filter(|it| it.size.growth_max >= left);
        for topic in unbounded.take(RUNAWAYS_MAX - rejected.len()) {
            topic.rejected_at = Some(topic.size.bytes);
            topic.recent = 0;
            topic.credit = 0;
        }
    }

    /// Scales the recent growth of all topics down to a total of `total_max`.
    fn decay(&mut self, total_max: u64) {
        let total: u64 = self.0.values().map(|topic| topic.recent).sum();
        if total <= total_max {
            return;
        }
        for topic in self.0.values_mut() {
            let scaled = u128::from(topic.recent) * u128::from(total_max) / u128::from(total);
            topic.recent = u64::try_from(scaled).unwrap_or(total_max);
        }
    }
}

/// Returns how many of the first topics dwarf the rest, given their growth in descending order.
/// Several do so only if they are at most half of the topics that grow.
fn dominant_count(growth: &[u64], total_min: u64) -> usize {
    let growing = growth.iter().take_while(|bytes| **bytes > 0);
    let count_max = (growing.clone().count() / 2).max(1);
    let total: u64 = growth.iter().sum();
    let mut rest = total;
    let last = growing.take(count_max).position(|bytes| {
        rest -= bytes;
        *bytes >= rest.saturating_mul(DOMINANCE) && total - rest >= total_min
    });
    last.map_or(0, |last| last + 1)
}

/// Returns how much a log with these segment sizes can grow before `retention.bytes` deletes a
/// segment. There is no bound while a deletion is overdue, because something may be blocking it.
pub(super) fn growth_max(segments: &[u64], retention_bytes: Option<u64>) -> u64 {
    let largest = segments.iter().copied().max().unwrap_or(0);
    let peak = retention_bytes.map(|limit| limit.saturating_add(largest));
    peak.and_then(|peak| peak.checked_sub(segments.iter().sum())).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARGIN: u64 = 10_000;

    /// A disk that has just become low.
    struct Disk {
        growth: Growth,
        sizes: Vec<TopicSize>,
        left: u64,
    }

    impl Disk {
        fn new(topics: usize) -> Self {
            let size = TopicSize { replicas: 1, bytes: 100_000, growth_max: u64::MAX };
            let mut disk =
                Self { growth: Growth::default(), sizes: vec![size; topics], left: MARGIN };
            disk.run(1, &[]);
            disk
        }

        fn runaways(&self) -> Vec<usize> {
            let topics = self.growth.topics().enumerate();
            topics.filter(|(_, (_, topic))| topic.is_runaway()).map(|(index, _)| index).collect()
        }

        /// Changes the size of each topic `steps` times, except that a runaway cannot grow.
        fn run(&mut self, steps: usize, changes: &[i64]) -> Vec<usize> {
            for _ in 0..steps {
                let runaways = self.runaways();
                for (index, (size, change)) in self.sizes.iter_mut().zip(changes).enumerate() {
                    if *change < 0 || !runaways.contains(&index) {
                        size.bytes = size.bytes.saturating_add_signed(*change);
                        self.left = self.left.saturating_add_signed(-change);
                    }
                }
                let sizes = (0..).map(Uuid::from_u128).zip(self.sizes.clone()).collect();
                self.growth.record(&sizes, Headroom { left: self.left, margin: MARGIN });
            }
            self.runaways()
        }
    }

    #[test]
    fn only_topics_that_dwarf_the_others_are_rejected() {
        let cases: [(&str, usize, &[i64], &[usize]); 9] = [
            ("in the first half of the margin", 49, &[100, 1], &[]),
            ("beside a quiet topic", 50, &[100, 1], &[0]),
            ("beside an idle topic", 51, &[0, 100], &[1]),
            ("slowly", 5001, &[1, 0], &[0]),
            ("alone", 99, &[100], &[]),
            ("evenly busy", 30, &[100, 120, 90, 1, 0, 0, 0], &[]),
            ("twice as busy", 60, &[100, 50], &[]),
            ("two among quiet topics", 30, &[100, 1, 90, 2], &[0, 2]),
            ("the last active topic", 900, &[100, 5, 0], &[0]),
        ];
        for (name, steps, changes, expected) in cases {
            assert_eq!(Disk::new(changes.len()).run(steps, changes), expected, "{name}");
        }
    }

    #[test]
    fn runaways_that_start_late_are_rejected_before_the_disk_is_full() {
        let mut disk = Disk::new(3);
        assert!(disk.run(15, &[100, 100, 100]).is_empty());
        assert_eq!(disk.run(100, &[1, 100, 1]), [1]);
        assert_eq!(disk.run(100, &[1, 100, 100]), [1, 2]);
        assert!(disk.left > 0);
    }

    #[test]
    fn a_runaway_is_readmitted_by_space_or_a_limit_and_not_by_waiting() {
        let remedies: [fn(&mut Disk); 3] = [
            |disk| disk.left = MARGIN / 4 * 3,
            |disk| disk.sizes[0].bytes -= MARGIN / 4,
            |disk| disk.sizes[0].growth_max = 100,
        ];
        for remedy in remedies {
            let mut disk = Disk::new(2);
            assert_eq!(disk.run(3000, &[100, 1]), [0]);
            remedy(&mut disk);
            assert!(disk.run(1, &[]).is_empty());
        }
    }

    #[test]
    fn a_runaway_that_is_trimmed_repeatedly_never_fills_the_disk() {
        let mut disk = Disk::new(2);
        for _ in 0..20 {
            assert_eq!(disk.run(100, &[100]), [0]);
            assert!(disk.left > MARGIN / 3);
            assert!(disk.run(1, &[-3000]).is_empty());
        }
    }

    #[test]
    fn a_steady_state_is_not_rejected() {
        let mut by_age = Disk::new(2);
        by_age.left = 1000;
        for _ in 0..20 {
            by_age.run(1, &[-3000]);
            assert!(by_age.run(30, &[100]).is_empty());
        }
        let mut by_size = Disk::new(2);
        by_size.sizes[0].growth_max = 500;
        assert!(by_size.run(90, &[100]).is_empty());
    }

    #[test]
    fn a_new_replica_is_not_growth() {
        let mut disk = Disk::new(2);
        disk.sizes[0].replicas = 2;
        assert!(disk.run(1, &[8000]).is_empty());
    }

    #[test]
    fn a_size_limit_bounds_growth_unless_a_deletion_is_overdue() {
        for (segments, limit, expected) in [
            (vec![64, 10], None, u64::MAX),
            (vec![], Some(100), 100),
            (vec![64, 64, 10], Some(100), 26),
            (vec![64, 64, 64], Some(100), u64::MAX),
        ] {
            assert_eq!(growth_max(&segments, limit), expected, "{segments:?}");
        }
    }
}
