//! Measures the topics on this node's disk while it is low, and describes the ones that fill it.
//! The sizes come from the catalogues in memory, so measuring needs no I/O.

use super::runaway::{Growth, Headroom, TopicGrowth, TopicSize, growth_max};
use crate::routing::{Router, declare_call, plain_messages};
use parking_lot::Mutex;
use raft::NodeId;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage::{DiskState, Store};
use tokio::time::Instant;
use uuid::Uuid;

/// The maximum number of largest topics in a report, and of fastest-growing ones.
const RANKED_TOPICS_MAX: usize = 3;
/// Writes cause this many measurements between the low and the full threshold, because a fast
/// producer can use that space between two periodic checks.
const MEASUREMENTS_PER_MARGIN: u64 = 16;

/// The topics that fill a low disk. A broker sends this call along with its disk usage.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct DiskTopics {
    /// Topic ids with their bytes, in descending order.
    largest: Vec<(Uuid, u64)>,
    /// Topic ids with the bytes added since the disk became low, in descending order.
    growing: Vec<(Uuid, u64)>,
    pub(super) runaways: Vec<Uuid>,
}

declare_call!(DiskTopics => (), 228, Safe);

plain_messages!(DiskTopics);

impl DiskTopics {
    fn of(growth: &Growth) -> Self {
        let rank = |bytes: fn(&TopicGrowth) -> u64| {
            let mut topics: Vec<_> = growth.topics().map(|(id, it)| (id, bytes(it))).collect();
            topics.sort_by_key(|(_, bytes)| Reverse(*bytes));
            topics.into_iter().filter(|(_, bytes)| *bytes > 0).take(RANKED_TOPICS_MAX).collect()
        };
        Self {
            largest: rank(|topic| topic.size.bytes),
            growing: rank(|topic| topic.added),
            runaways: growth.topics().filter(|(_, it)| it.is_runaway()).map(|(id, _)| id).collect(),
        }
    }

    /// Returns a health warning. It omits the topics for which `name_of` returns no name.
    pub fn describe(
        &self,
        broker: NodeId,
        name_of: impl Fn(Uuid) -> Option<String>,
    ) -> Option<String> {
        let with_sizes = |topics: &[(Uuid, u64)], sign: &str| -> Vec<String> {
            let named = topics.iter().filter_map(|(id, bytes)| Some((name_of(*id)?, *bytes)));
            named.map(|(name, bytes)| format!("{name} ({sign}{})", format_size(bytes))).collect()
        };
        let runaways = self.runaways.iter().filter_map(|id| name_of(*id)).collect();
        let lists = [
            ("largest", with_sizes(&self.largest, "")),
            ("fastest growing", with_sizes(&self.growing, "+")),
            ("rejected first", runaways),
        ];
        let lists = lists.iter().filter(|(_, topics)| !topics.is_empty());
        let parts: Vec<_> =
            lists.map(|(label, it)| format!("{label}: {}", it.join(", "))).collect();
        (!parts.is_empty())
            .then(|| format!("topics fill the disk of broker {broker}; {}", parts.join("; ")))
    }
}

pub fn format_size(bytes: u64) -> String {
    match bytes >> 20 {
        0 => format!("{} KiB", bytes.div_ceil(1 << 10)),
        mib => format!("{mib} MiB"),
    }
}

/// The topics on this node's disk.
#[derive(Debug, Default)]
pub(super) struct LocalTopics {
    /// Locked during a measurement, for which no request waits.
    growth: Mutex<Growth>,
    /// `None` while the disk has ample space.
    latest: Mutex<Option<Measurement>>,
}

#[derive(Debug, Clone)]
pub(super) struct Measurement {
    pub topics: Arc<DiskTopics>,
    /// The time of the first measurement since the disk became low.
    pub(super) low_since: Instant,
    free: u64,
}

impl LocalTopics {
    pub(super) fn latest(&self) -> Option<Measurement> {
        self.latest.lock().clone()
    }

    /// Measures the topics if a low disk has lost much space since the last measurement.
    pub(super) fn measure_if_outdated(&self, router: &Router, store: &Store) {
        let space = store.space();
        let step = store.low_threshold().saturating_sub(space.least) / MEASUREMENTS_PER_MARGIN;
        let is_outdated = |latest: Measurement| latest.free.saturating_sub(space.free) > step;
        if space.state == DiskState::Low && step > 0 && self.latest().is_none_or(is_outdated) {
            self.measure(router, store);
        }
    }

    /// Measures the topics, or forgets them if the disk has ample space.
    pub(super) fn measure(&self, router: &Router, store: &Store) {
        let Some(mut growth) = self.growth.try_lock() else { return };
        let space = store.space();
        if space.state == DiskState::Ample {
            *growth = Growth::default();
            *self.latest.lock() = None;
            return;
        }
        let headroom = Headroom {
            left: space.free.saturating_sub(space.least),
            margin: store.low_threshold().saturating_sub(space.least),
        };
        growth.record(&topic_sizes(router), headroom);
        let topics = Arc::new(DiskTopics::of(&growth));
        let previous = self.latest();
        let is_new =
            |id: &&Uuid| previous.as_ref().is_none_or(|it| !it.topics.runaways.contains(id));
        let image = router.image();
        for (topic, _) in topics.runaways.iter().filter(is_new).filter_map(|id| image.topic_of(*id))
        {
            tracing::warn!(%topic, "a topic is filling the disk: its records are rejected first");
        }
        let low_since = previous.map_or_else(Instant::now, |previous| previous.low_since);
        *self.latest.lock() = Some(Measurement { topics, low_since, free: space.free });
    }
}

fn topic_sizes(router: &Router) -> BTreeMap<Uuid, TopicSize> {
    let image = router.image();
    let mut sizes: BTreeMap<Uuid, TopicSize> = BTreeMap::new();
    for group in router.node().groups() {
        let Some((_, _, topic, _)) = image.group(group.id()) else { continue };
        let (sealed, active) = group.log().segment_ends();
        let segments: Vec<u64> = sealed.iter().chain(&active).map(|end| end.bytes).collect();
        let growth_max = growth_max(&segments, topic.settings.retention().bytes);
        let size = sizes.entry(topic.id).or_default();
        size.replicas += 1;
        size.bytes += segments.iter().sum::<u64>();
        size.growth_max = size.growth_max.saturating_add(growth_max);
    }
    sizes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_names_only_the_visible_topics() {
        let [open, secret] = [1, 2].map(Uuid::from_u128);
        let topics = DiskTopics {
            largest: vec![(secret, 9 << 20), (open, 2 << 20)],
            growing: vec![(secret, 5 << 20), (open, 100)],
            runaways: vec![secret],
        };
        assert_eq!(
            topics.describe(NodeId(2), |id| (id == open).then(|| "t".to_owned())).unwrap(),
            "topics fill the disk of broker 2; largest: t (2 MiB); fastest growing: t (+1 KiB)"
        );
        assert_eq!(topics.describe(NodeId(2), |_| None), None);
    }
}
