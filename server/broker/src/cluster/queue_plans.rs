//! Validates a change to a queue on the controller, and turns it into a command.

use super::Plan;
use protocol::TopicName;
use serde::{Deserialize, Serialize};
use server_core::config::share_defaults;
use server_core::error::{Error, ErrorKind};
use server_core::maps::CollectMap;
use server_core::metadata::{Command, Cursor, Image, Queue, QueueTopic, Settings};
use server_core::queue::{QueueSettings, SettingChanges};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// The maximum number of queues in a cluster.
pub const QUEUES_MAX: usize = 2000;
/// The maximum number of queues that read one topic. Their smallest shares of state must fit into
/// one checkpoint of a partition.
const QUEUES_PER_TOPIC_MAX: usize = 256;
/// The maximum number of topics that one queue reads.
pub const QUEUE_TOPICS_MAX: usize = 100;
/// The number of partitions, summed over all queues, that a subscription must not exceed.
pub const QUEUE_PARTITIONS_MAX: usize = 20_000;

/// Offsets by topic id and partition.
pub(crate) type QueueOffsets = BTreeMap<Uuid, BTreeMap<u32, u64>>;

/// A change to one queue, which takes effect as a whole or not at all.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct QueueChange {
    pub name: String,
    /// Whether the queue is created if it does not exist.
    pub(crate) creates: bool,
    pub settings: SettingChanges,
    /// The topics to add, with their start offsets. A topic that the queue already reads keeps its
    /// progress.
    pub(crate) subscribe: QueueOffsets,
    pub(crate) unsubscribe: BTreeSet<Uuid>,
    /// The partitions that start again.
    pub reset: QueueOffsets,
}

impl QueueChange {
    /// Returns the queue as it is after the change, if that becomes the next revision of `image`.
    pub(crate) fn applied_to(&self, image: &Image) -> Result<Queue, Error> {
        let id = image.revision() + 1;
        let mut queue = match image.queue(&self.name) {
            Ok(queue) => Queue::clone(queue),
            Err(error) if !self.creates => return Err(error),
            Err(_) => {
                check_limit("queues in the cluster", image.queues().count() + 1, QUEUES_MAX)?;
                Queue {
                    name: self.name.clone(),
                    id,
                    settings: Arc::default(),
                    topics: BTreeMap::new(),
                }
            }
        };
        let previous = Arc::clone(&queue.settings);
        queue.settings = Arc::new(previous.with(&self.settings)?);
        queue.topics.retain(|topic, _| !self.unsubscribe.contains(topic));
        let cursor = |(partition, start): (&u32, &u64)| (*partition, Cursor { id, start: *start });
        for (topic, starts) in &self.subscribe {
            if !queue.topics.contains_key(topic) {
                let cursors =
                    starts.iter().filter(|(_, start)| **start > 0).map(cursor).collect_map();
                queue.topics.insert(*topic, QueueTopic { since: id, cursors });
                check_subscription(image, &queue, *topic)?;
            }
        }
        for (topic, starts) in &self.reset {
            let topic = queue.topics.get_mut(topic).ok_or_else(topic_gone)?;
            topic.cursors.extend(starts.iter().map(cursor));
        }
        check_dead_letter_topic(
            image,
            &queue,
            previous.dead_letter_topic != queue.settings.dead_letter_topic,
        )?;
        if previous.delay_ms != queue.settings.delay_ms || !self.subscribe.is_empty() {
            for (name, topic) in queue.topics.keys().filter_map(|id| image.topic_of(*id)) {
                check_delay(&queue, name, &topic.settings)?;
            }
        }
        Ok(queue)
    }

    /// Fails if the queue exists with other topics or settings. An equal queue is no conflict, so
    /// that a client can repeat a creation whose response was lost.
    pub(crate) fn check_is_new(&self, image: &Image) -> Result<(), Error> {
        let Ok(current) = image.queue(&self.name) else { return Ok(()) };
        let settings = QueueSettings::default().with(&self.settings)?;
        if *current.settings == settings && current.topics.keys().eq(self.subscribe.keys()) {
            return Ok(());
        }
        Err(Error::new(ErrorKind::IllegalState, format!("queue {} already exists", self.name)))
    }

    pub fn plan_creation(&self, image: &Image) -> Result<Plan, Error> {
        self.check_is_new(image)?;
        if image.has_queue(&self.name) {
            return Ok(Plan::Done { created: None, groups: Vec::new() });
        }
        self.plan(image)
    }

    pub fn plan(&self, image: &Image) -> Result<Plan, Error> {
        let queue = self.applied_to(image)?;
        if image.queue(&self.name).is_ok_and(|current| **current == queue) {
            return Ok(Plan::Done { created: None, groups: Vec::new() });
        }
        let command = Command::SetQueue { planned_at: image.revision(), queue };
        Ok(Plan::Propose { command, created: None })
    }
}

/// Checks the limits after `queue` has been subscribed to `topic`.
fn check_subscription(image: &Image, queue: &Queue, topic: Uuid) -> Result<(), Error> {
    let (name, _) = image.topic_of(topic).ok_or_else(topic_gone)?;
    check_limit(&format!("topics in queue {}", queue.name), queue.topics.len(), QUEUE_TOPICS_MAX)?;
    let all =
        || image.queues().map(Arc::as_ref).filter(|other| other.id != queue.id).chain([queue]);
    let readers = all().filter(|it| it.topics.contains_key(&topic)).count();
    check_limit(&format!("queues on topic {name}"), readers, QUEUES_PER_TOPIC_MAX)?;
    let topics = all().flat_map(|it| it.topics.keys()).filter_map(|id| image.topic_of(*id));
    let partitions = topics.map(|(_, topic)| topic.partitions.len()).sum();
    check_limit("partitions in all queues", partitions, QUEUE_PARTITIONS_MAX)
}

/// Checks the dead-letter topic. One that became unusable after it was set does not block other
/// changes.
fn check_dead_letter_topic(image: &Image, queue: &Queue, is_new: bool) -> Result<(), Error> {
    let Some(name) = &queue.settings.dead_letter_topic else { return Ok(()) };
    let reason = match image.topic(name) {
        Ok(topic) if queue.topics.contains_key(&topic.id) => "is one of the queue's own topics",
        Ok(topic) if is_new && topic.settings.cleaning().is_some() => {
            "is compacted, which would remove dead letters"
        }
        Ok(topic) if is_new && topic.settings.is_registry() => "belongs to the schema registry",
        Err(_) if is_new => "does not exist; create it first",
        Ok(_) | Err(_) => return Ok(()),
    };
    Err(Error::new(ErrorKind::InvalidSettings, format!("the dead-letter topic {name} {reason}")))
}

/// Checks that a topic with these settings keeps its records for longer than a queue delays them.
pub(crate) fn check_delay(
    queue: &Queue,
    topic: &TopicName,
    settings: &Settings,
) -> Result<(), Error> {
    let delay_ms = queue.settings.delay_ms;
    let Some(retention_ms) =
        settings.chosen_retention().ms.filter(|it| delay_ms > 0 && *it <= delay_ms)
    else {
        return Ok(());
    };
    let message = format!(
        "queue {} would lose every record of topic {topic}: its delay_ms is {delay_ms}, but retention.ms is only {retention_ms}",
        queue.name
    );
    Err(Error::new(ErrorKind::InvalidSettings, message))
}

/// Validates the cluster-wide defaults of share groups.
pub(crate) fn check_share_defaults(text: &str) -> Result<(), Error> {
    let invalid = |message: String| Error::new(ErrorKind::InvalidSettings, message);
    let defaults = share_defaults::parse(text).map_err(|error| invalid(error.to_string()))?;
    let changes = defaults.into_iter().map(|(name, value)| (name, Some(value))).collect_map();
    if QueueSettings::default().with(&changes)?.dead_letter_topic.is_some() {
        // With a default dead-letter topic, any user who may create a group could copy records into
        // it.
        return Err(invalid("a dead-letter topic can only be set for each queue".to_owned()));
    }
    Ok(())
}

fn check_limit(what: &str, count: usize, limit: usize) -> Result<(), Error> {
    if count <= limit {
        return Ok(());
    }
    Err(Error::new(
        ErrorKind::PolicyViolation,
        format!(
            "there would be {count} {what}; the limit is {limit}. Delete unused queues or share groups with `ottla queue delete`"
        ),
    ))
}

fn topic_gone() -> Error {
    Error::new(ErrorKind::UnknownTopic, "a topic was deleted or unsubscribed during the request")
}
