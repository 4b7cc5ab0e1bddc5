//! The readers for which [removals](server_core::removal) wait.
//!
//! | holder | holds a partition from |
//! |---|---|
//! | a queue | its oldest unread, unfinished or scheduled job, or dead one without a dead letter |
//! | an [active group](server_core::coordinator::readers) | its committed offset |
//! | a queue that writes dead letters to the topic | the start, unless a queue or group reads them |
//! | unknown, because a coordinator or the controller does not respond | the start |
//!
//! The leader of a partition looks up the holds only before a deletion.

use parking_lot::Mutex;
use protocol::{TopicName, TopicPartition};
use raft::{GroupId, Offset};
use serde::{Deserialize, Serialize};
use server_broker::disks::format_size;
use server_broker::groups::ConsumerGroups;
use server_broker::replicas::Replicas;
use server_broker::routing::{
    ConfirmedImage, NotServed, Router, Serve, Target, declare_call, plain_messages,
};
use server_core::fan_out::join_all;
use server_core::maps::CollectMap;
use server_core::metadata::{Image, METADATA_GROUP};
use server_core::security::ResourceKind;
use server_core::tasks::boxed;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use thread_safe::ThreadSafe;
use tokio::time::Instant;

/// The time that a broker has to respond to [`GetHeldTopics`].
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of entries in a report. The largest are kept.
const HELD_TOPICS_MAX: usize = 20;

/// The reason why records are kept.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Holder {
    Queue(String),
    Group(String),
    /// The queue whose dead letters have no reader.
    DeadLetters(String),
    /// The settings or the readers could not be determined.
    Unknown,
}

/// The first offset of a partition that must be kept.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Hold {
    pub(super) offset: Offset,
    pub(super) holder: Holder,
}

impl Hold {
    pub(super) const UNKNOWN: Self = Self { offset: Offset::ZERO, holder: Holder::Unknown };
}

/// The records of a topic that retention or compaction would have removed without a holder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldTopic {
    pub(super) topic: TopicName,
    pub(super) holder: Holder,
    /// Their size on one replica.
    pub(super) bytes: u64,
    /// Whether the topic is compacted, according to the node that reports to the user.
    #[serde(skip)]
    is_compacted: bool,
}

impl HeldTopic {
    pub(super) fn new(topic: TopicName, holder: Holder, bytes: u64) -> Self {
        Self { topic, holder, bytes, is_compacted: false }
    }

    /// Returns the health warning, if the caller `sees` the topic.
    pub fn warning(&self, sees: impl Fn(ResourceKind, &str) -> bool) -> Option<String> {
        let Self { topic, holder, bytes, is_compacted } = self;
        let named = |kind: &str, name: &str| {
            if sees(ResourceKind::Group, name) {
                format!("{kind} {name}")
            } else {
                format!("a {kind}")
            }
        };
        if !sees(ResourceKind::Topic, topic.as_str()) {
            return None;
        }
        let size = format_size(*bytes);
        let (reason, remedy) = match holder {
            Holder::Queue(name) => (
                format!("{} has unfinished, scheduled or dead jobs in it", named("queue", name)),
                "finish or redrive them, delete the queue",
            ),
            Holder::Group(name) => {
                (format!("{} has not read it", named("group", name)), "let it catch up, delete it")
            }
            Holder::DeadLetters(name) => (
                format!("nobody reads the dead letters of {}", named("queue", name)),
                "trim the topic",
            ),
            Holder::Unknown => {
                return Some(format!(
                    "topic {topic} keeps {size} beyond its retention, because its settings or its \
                     readers are unknown; restore the controller and the group coordinators"
                ));
            }
        };
        if *is_compacted && matches!(holder, Holder::Queue(_)) {
            return Some(format!(
                "topic {topic} keeps {size} without cleaning it up, because {reason}; {remedy}, or \
                 set max.compaction.lag.ms"
            ));
        }
        Some(format!(
            "topic {topic} keeps {size} beyond the default retention, because {reason}; {remedy}, \
             or set retention.ms"
        ))
    }
}

/// Requests the held topics from a broker's last retention check.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct GetHeldTopics;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HeldTopics(Vec<HeldTopic>);

plain_messages!(GetHeldTopics, HeldTopics);

declare_call!(GetHeldTopics => HeldTopics, 62, Safe);

/// Finds and reports the holds on partitions.
#[derive(ThreadSafe)]
pub struct Holds {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    groups: Arc<ConsumerGroups>,
    /// The held records of the partitions that this node led at the last check.
    held: Mutex<Vec<(GroupId, HeldTopic)>>,
    /// The compaction backlog that queues cause in each partition.
    uncompacted: Mutex<BTreeMap<GroupId, HeldTopic>>,
}

impl Holds {
    pub(crate) fn new(
        router: Arc<Router>,
        replicas: Arc<Replicas>,
        groups: Arc<ConsumerGroups>,
    ) -> Self {
        Self { router, replicas, groups, held: Mutex::default(), uncompacted: Mutex::default() }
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
        let place = |id: &GroupId| {
            let (name, partition, topic, _) = image.group(*id)?;
            Some((TopicPartition::new(name.clone(), partition), topic.id))
        };
        let Ok(mut of_groups) =
            self.groups.holds(partitions.iter().filter_map(place).collect_map()).await
        else {
            return partitions.iter().map(|id| (*id, Hold::UNKNOWN)).collect_map();
        };
        let lowest = |id: &GroupId| {
            let (at, _) = place(id)?;
            let of_group = of_groups.remove(&at).map(|(offset, name)| Hold {
                offset: Offset::new(offset),
                holder: Holder::Group(name.to_string()),
            });
            let of_readers = of_group.into_iter().chain(self.queue_hold(image, *id)).min();
            Some((*id, of_readers.or_else(|| dead_letter_hold(image, &at.topic))?))
        };
        partitions.iter().filter_map(lowest).collect_map()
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

    /// Replaces this node's report.
    pub(super) fn set_held(&self, held: Vec<(GroupId, HeldTopic)>) {
        *self.held.lock() = held;
    }

    /// Updates the compaction backlog that a queue causes in a partition that this node leads.
    pub(super) fn set_uncompacted(&self, partition: GroupId, held: Option<HeldTopic>) {
        let mut uncompacted = self.uncompacted.lock();
        match held {
            Some(held) => uncompacted.insert(partition, held),
            None => uncompacted.remove(&partition),
        };
    }

    /// Forgets the reports of the partitions that are gone, or are no longer compacted.
    pub(super) fn retain_uncompacted(&self, image: &Image) {
        let is_compacted =
            |id| image.group(id).is_some_and(|it| it.2.settings.cleaning().is_some());
        self.uncompacted.lock().retain(|id, _| is_compacted(*id));
    }

    /// Returns the topics with the most records beyond their retention. Queries every broker.
    #[boxed]
    pub async fn held_topics(&self) -> Vec<HeldTopic> {
        let image = self.router.image();
        let peers = image.brokers().map(|it| it.id).filter(|id| *id != self.router.id());
        let deadline = Instant::now() + QUERY_TIMEOUT;
        let queries = peers.map(|id| async move {
            self.router.call_broker(id, METADATA_GROUP, GetHeldTopics, deadline).await.ok()?.ok()
        });
        let replies = join_all(queries.collect::<Vec<_>>()).await;
        let reports = replies.into_iter().flatten().flat_map(|reply| reply.0);
        let mut held = largest(reports.chain(self.local_report()));
        for report in &mut held {
            let topic = image.topic(&report.topic);
            report.is_compacted = topic.is_ok_and(|it| it.settings.cleaning().is_some());
        }
        held
    }

    fn local_report(&self) -> Vec<HeldTopic> {
        let mut held = self.uncompacted.lock().clone();
        for (partition, expired) in self.held.lock().iter() {
            // The two reports overlap, so only the larger one counts.
            if held.get(partition).is_none_or(|uncompacted| uncompacted.bytes < expired.bytes) {
                held.insert(*partition, expired.clone());
            }
        }
        let is_led =
            |id| self.replicas.local_replica(id).is_some_and(|replica| replica.is_leader());
        largest(held.into_iter().filter(|(id, _)| is_led(*id)).map(|(_, it)| it))
    }
}

impl Serve<GetHeldTopics> for Holds {
    async fn serve(
        &self,
        _: &Target,
        _: GetHeldTopics,
        _: Instant,
    ) -> Result<HeldTopics, NotServed> {
        Ok(HeldTopics(self.local_report()))
    }
}

fn dead_letter_hold(image: &Image, topic: &TopicName) -> Option<Hold> {
    let queue = image.queues().find(|it| it.settings.dead_letter_topic.as_ref() == Some(topic))?;
    Some(Hold { offset: Offset::ZERO, holder: Holder::DeadLetters(queue.name.clone()) })
}

/// Adds up the entries of each topic and holder, and returns the largest.
fn largest(held: impl Iterator<Item = HeldTopic>) -> Vec<HeldTopic> {
    let mut totals: BTreeMap<(TopicName, Holder), u64> = BTreeMap::new();
    for HeldTopic { topic, holder, bytes, .. } in held {
        *totals.entry((topic, holder)).or_default() += bytes;
    }
    let totals =
        totals.into_iter().map(|((topic, holder), bytes)| HeldTopic::new(topic, holder, bytes));
    let mut totals: Vec<_> = totals.collect();
    totals.sort_by_key(|it| std::cmp::Reverse(it.bytes));
    totals.truncate(HELD_TOPICS_MAX);
    totals
}
