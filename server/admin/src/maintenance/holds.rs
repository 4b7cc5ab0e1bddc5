//! The readers for which [removals](server_core::removal) wait.
//!
//! | holder | holds a partition from |
//! |---|---|
//! | a queue | its oldest job that is unread, in progress or not parked |
//! | an [active group](server_core::coordinator::readers) | its committed offset |
//! | a mirror, in its source | the first record that it has not copied |
//! | a mirror, in its target | the first record or tombstone that the source keeps |
//! | a queue that writes dead letters to the topic | the start, unless a queue or group reads them |
//! | unknown, because a coordinator or the controller does not respond | the start |
//!
//! The leader of a partition looks up the holds only before a deletion.

use super::held::{HeldTopic, Holder};
use crate::controller::{ChangeHolds, Controller};
use parking_lot::Mutex;
use protocol::api::{MirrorHolds, MirrorSide};
use protocol::levels::HOLDS_LEVEL;
use protocol::{PartitionId, TopicName, TopicPartition};
use raft::{GroupId, Offset};
use server_broker::cluster::Cluster;
use server_broker::data_path::DataPath;
use server_broker::groups::ConsumerGroups;
use server_broker::queues::Queues;
use server_broker::replicas::Replicas;
use server_broker::routing::{ConfirmedImage, Router, Target};
use server_core::coordinator::readers::GroupHold;
use server_core::error::Error;
use server_core::maps::CollectMap;
use server_core::metadata::image::HoldChange;
use server_core::metadata::{Image, Origin};
use server_core::removal::{
    DAY_MS, IDLE_MS_MAX, LOW_DISK_IDLE_MS_MAX, PROMOTED_IDLE_MS_MAX, RunningTime,
};
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::sync::Arc;
use storage::planted;
use thread_safe::ThreadSafe;
use tokio::time::Instant;
use uuid::Uuid;

/// The first offset of a partition that must be kept.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Hold {
    pub(super) offset: Offset,
    pub(super) holder: Holder,
}

impl Hold {
    pub(super) const UNKNOWN: Self = Self { offset: Offset::ZERO, holder: Holder::Unknown };
}

/// The time for which a partition waits for an idle reader, and the clock that measures it.
#[derive(Clone, Copy)]
struct Patience<'a> {
    running_time: &'a RunningTime,
    now_ms: i64,
    idle_ms_max: i64,
}

impl Patience<'_> {
    /// Returns the time since which a reader must have been active to keep its hold.
    fn period_start_ms(self) -> i64 {
        self.running_time.before(self.idle_ms_max, self.now_ms)
    }

    /// Returns the days until a hold expires, rounded up, if its reader has been idle for a day.
    fn days_left(self, idle_since_ms: i64) -> Option<u32> {
        let idle_ms = self.running_time.since(idle_since_ms, self.now_ms);
        let left_ms = u64::try_from(self.idle_ms_max - idle_ms).unwrap_or(0);
        let days = left_ms.div_ceil(DAY_MS.cast_unsigned());
        u32::try_from(days).ok().filter(|_| idle_ms >= DAY_MS)
    }

    fn group_hold(self, GroupHold { offset, group, idle_since_ms }: GroupHold) -> Hold {
        let holder = match idle_since_ms.and_then(|since_ms| self.days_left(since_ms)) {
            Some(days_left) => Holder::IdleGroup { name: group.to_string(), days_left },
            None => Holder::Group(group.to_string()),
        };
        Hold { offset: Offset::new(offset), holder }
    }

    /// Returns the lowest hold of a mirror on a partition.
    fn mirror_hold(self, image: &Image, topic: Uuid, partition: PartitionId) -> Option<Hold> {
        if planted!(MirrorHoldIgnored) {
            return None;
        }
        let is_copy = image.origins().get(topic).is_some_and(Origin::is_guarded);
        let index = usize::try_from(partition.0).ok()?;
        let holds = image.mirror_holds(topic).iter().filter_map(|stored| {
            let (side, cluster) = (stored.side, stored.cluster);
            let is_promoted = side == MirrorSide::Target && !is_copy;
            let idle_ms_max = if is_promoted { PROMOTED_IDLE_MS_MAX } else { self.idle_ms_max };
            let patience = Self { idle_ms_max, ..self };
            let days_left = patience.days_left(stored.renewed_ms);
            let offset = Offset::new(stored.offsets.get(index).copied().unwrap_or(0));
            let hold = Hold { offset, holder: Holder::Mirror { side, cluster, days_left } };
            (stored.renewed_ms >= patience.period_start_ms()).then_some(hold)
        });
        holds.min()
    }
}

/// Finds, changes and reports the holds on partitions.
#[derive(ThreadSafe)]
pub struct Holds {
    pub(super) router: Arc<Router>,
    pub(super) replicas: Arc<Replicas>,
    pub(super) cluster: Arc<Cluster>,
    pub(super) queues: Arc<Queues>,
    groups: Arc<ConsumerGroups>,
    controller: Arc<Controller>,
    /// The held records of the partitions that this node led at the last check.
    pub(super) held: Mutex<Vec<(GroupId, HeldTopic)>>,
    /// The compaction backlog that queues cause in each partition.
    pub(super) uncompacted: Mutex<BTreeMap<GroupId, HeldTopic>>,
}

impl Holds {
    pub(crate) fn new(data: &DataPath, controller: &Arc<Controller>) -> Self {
        Self {
            router: Arc::clone(&data.router),
            replicas: Arc::clone(&data.replicas),
            cluster: Arc::clone(&data.cluster),
            queues: Arc::clone(&data.queues),
            groups: Arc::clone(&data.groups),
            controller: Arc::clone(controller),
            held: Mutex::default(),
            uncompacted: Mutex::default(),
        }
    }

    /// Returns the holds on those of some local partitions that have one.
    #[boxed]
    pub(super) async fn find(
        &self,
        image: &ConfirmedImage,
        partitions: &[GroupId],
    ) -> BTreeMap<GroupId, Hold> {
        if partitions.is_empty() {
            return BTreeMap::new();
        }
        let now_ms = self.cluster.liveness().now_ms();
        let place = |id: &GroupId| {
            let (name, partition, topic, _) = image.group(*id)?;
            let is_low = self.replicas.disks().is_on_low_disk(*id);
            let idle_ms_max = if is_low { LOW_DISK_IDLE_MS_MAX } else { IDLE_MS_MAX };
            let patience = Patience { running_time: image.running_time(), now_ms, idle_ms_max };
            Some((*id, TopicPartition::new(name.clone(), partition), topic.id, patience))
        };
        let places: Vec<_> = partitions.iter().filter_map(place).collect();
        let query =
            places.iter().map(|(_, at, topic, it)| (at.clone(), (*topic, it.period_start_ms())));
        let Ok(mut of_groups) = self.groups.holds(query.collect_map()).await else {
            return partitions.iter().map(|id| (*id, Hold::UNKNOWN)).collect_map();
        };
        let mut holds = BTreeMap::new();
        for (id, at, topic, patience) in places {
            let of_group = of_groups.remove(&at).map(|hold| patience.group_hold(hold));
            let of_readers = of_group.into_iter().chain(self.queue_hold(image, id)).min();
            // A mirror is no reader of dead letters, because nobody has looked at what it copies.
            let of_readers = of_readers.or_else(|| dead_letter_hold(image, &at.topic));
            let lowest =
                of_readers.into_iter().chain(patience.mirror_hold(image, topic, at.partition));
            holds.extend(lowest.min().map(|hold| (id, hold)));
        }
        holds
    }

    /// Returns the lowest hold of a queue on a local partition. It needs no call.
    pub(super) fn queue_hold(&self, image: &Image, id: GroupId) -> Option<Hold> {
        let (_, partition, topic, _) = image.group(id)?;
        let state = self.replicas.replicated(id);
        let holds = image.queues().filter_map(|queue| {
            let cursor = queue.cursor(topic.id, partition.0)?;
            let has_letters = queue.settings.keeps_dead_letters();
            let first = state.as_ref().map_or(cursor.start, |state| {
                state.queues.first_needed(cursor.id, cursor.start, has_letters)
            });
            Some(Hold { offset: Offset::new(first), holder: Holder::Queue(queue.name.clone()) })
        });
        holds.min()
    }

    /// Creates or moves the holds of a mirror.
    #[boxed]
    pub async fn renew(&self, holds: MirrorHolds, deadline: Instant) -> Result<(), Error> {
        let at_ms = self.cluster.liveness().now_ms();
        self.change(HoldChange::Renew { holds, at_ms }, deadline).await
    }

    /// Deletes the holds on a topic that name another cluster.
    #[boxed]
    pub async fn release(
        &self,
        topic: Uuid,
        cluster: Uuid,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.change(HoldChange::Release { topics: vec![topic], cluster }, deadline).await
    }

    async fn change(&self, change: HoldChange, deadline: Instant) -> Result<(), Error> {
        let image = self.router.image();
        image.require_level(HOLDS_LEVEL, "the hold of a mirror")?;
        let target = Target::metadata(image.brokers().map(|broker| broker.id).collect());
        self.router.route(&*self.controller, &target, ChangeHolds(change), deadline).await
    }
}

fn dead_letter_hold(image: &Image, topic: &TopicName) -> Option<Hold> {
    let queue = image.queues().find(|it| it.settings.dead_letter_topic.as_ref() == Some(topic))?;
    Some(Hold { offset: Offset::ZERO, holder: Holder::DeadLetters(queue.name.clone()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_shows_its_remaining_days_once_its_reader_has_been_idle_for_one() {
        let running_time = &RunningTime::default();
        let patience = Patience { running_time, now_ms: 0, idle_ms_max: IDLE_MS_MAX };
        for (idle_ms, expected) in [
            (DAY_MS - 1, None),
            (DAY_MS, Some(29)),
            (IDLE_MS_MAX - 1, Some(1)),
            (IDLE_MS_MAX + 1, Some(0)),
        ] {
            assert_eq!(patience.days_left(-idle_ms), expected, "{idle_ms}");
        }
    }
}
