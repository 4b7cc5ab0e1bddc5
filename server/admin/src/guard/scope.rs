//! The changes that can destroy data, and the records that each one reaches. The scope follows
//! from the metadata alone.

use super::losses::{Amount, Effect, Tally};
use protocol::api::LossKind;
use protocol::levels::PARKING_LEVEL;
use protocol::{PartitionId, TopicName, TopicPartition};
use server_broker::queues::Removal;
use server_core::coordinator::GroupName;
use server_core::error::Error;
use server_core::metadata::{Image, Queue, Settings};
use server_core::queue::{QueueSettings, SettingChanges};
use server_core::removal::{Reach, Rules, WaitsFor};
use server_core::retention::Retention;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;
use uuid::Uuid;

/// The first offset that each of some partitions keeps.
pub type NewStarts = BTreeMap<TopicPartition, u64>;

/// A change that can destroy data.
#[derive(Debug, Clone)]
pub enum GuardedChange {
    DeleteTopic(TopicName),
    Settings(TopicName, BTreeMap<String, Option<String>>),
    AddPartitions(TopicName),
    Trim(NewStarts),
    DeleteQueue(GroupName),
    /// Removes topics from a queue.
    Unsubscribe(GroupName, BTreeSet<TopicName>),
    ResetQueue(GroupName, NewStarts),
    /// Forgets the dead jobs of a queue: all, those of a partition, or the one at an offset.
    DiscardDead(GroupName, Option<(TopicPartition, Option<u64>)>),
    /// Changes the settings of a queue.
    QueueSettings(GroupName, SettingChanges),
    /// Replaces the definition of a queue with one that omits these of its topics, and perhaps its
    /// dead-letter topic.
    Omit {
        queue: GroupName,
        topics: BTreeSet<TopicName>,
        dead_letter_topic: bool,
    },
    /// Moves the offsets of a group. Deleting one moves it to `u64::MAX`, because the next member
    /// may start at the end.
    MoveOffsets(GroupName, NewStarts),
    /// Sets or resets cluster-wide settings.
    ClusterSettings(BTreeMap<String, Option<String>>),
}

impl GuardedChange {
    fn digest(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        std::mem::discriminant(self).hash(&mut hasher);
        match self {
            Self::Settings(_, changes) | Self::ClusterSettings(changes) => {
                changes.hash(&mut hasher);
            }
            Self::Trim(starts) => starts.hash(&mut hasher),
            Self::DiscardDead(_, only) => only.hash(&mut hasher),
            Self::Unsubscribe(_, topics) | Self::Omit { topics, .. } => topics.hash(&mut hasher),
            // Leave a reset's offsets out of the hash, because each request resolves `latest` again
            // and may get other offsets.
            Self::ResetQueue(..)
            | Self::MoveOffsets(..)
            | Self::DeleteTopic(_)
            | Self::AddPartitions(_)
            | Self::QueueSettings(..)
            | Self::DeleteQueue(_) => {}
        }
        hasher.finish()
    }
}

/// Where an effect ends in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Offset(u64),
    /// The partition's leader knows how far these limits reach.
    Retention(Retention),
}

impl End {
    pub(super) const fn removal(self) -> Removal {
        match self {
            Self::Offset(end) => Removal::Below(end),
            Self::Retention(Retention { ms, bytes }) => Removal::Retention { ms, bytes },
        }
    }
}

/// An effect on the first records of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cut {
    pub(super) at: TopicPartition,
    pub(super) topic_id: Uuid,
    pub(super) end: End,
    pub(super) effect: Effect,
}

/// The effect of a cut on the parked jobs of a queue that it concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ParkedFate {
    Kept,
    Lost,
    /// A reset drops the copies. The queue finds a job again only if the log still has its record.
    Forgotten,
}

impl Cut {
    pub(super) fn parked_fate(&self) -> ParkedFate {
        if self.end.removal().removes_parked() {
            ParkedFate::Lost
        } else if matches!(self.effect, Effect::QueueSkips(_)) {
            ParkedFate::Forgotten
        } else {
            ParkedFate::Kept
        }
    }

    /// Returns whether later writes or evictions decide which of the records are removed.
    pub(super) fn is_upper_bound(&self) -> bool {
        self.end == WHOLE && matches!(self.effect, Effect::Expiry(_))
    }
}

/// What some changes reach.
#[derive(Debug, Default)]
pub(super) struct Scope {
    pub(super) cuts: Vec<Cut>,
    /// The losses that need no count, each with its topic.
    pub(super) certain: Vec<(Option<String>, Tally)>,
    /// The new retention of unused offsets, if it is shorter. Only the coordinators know which
    /// partitions it reaches.
    pub(super) offset_retention: Option<Duration>,
    /// The ids of the topics, and of the queues and their cursors. They change when a name comes to
    /// stand for something else. A digest of each change is among them, so that the dry run of one
    /// change confirms no other.
    pub(super) subject: BTreeSet<u128>,
}

const WHOLE: End = End::Offset(u64::MAX);

impl Scope {
    /// Adds a change. `planned` returns a topic's settings after changes.
    pub(super) fn add(
        &mut self,
        image: &Image,
        change: &GuardedChange,
        planned: impl Fn(&TopicName, &BTreeMap<String, Option<String>>) -> Result<Settings, Error>,
    ) -> Result<(), Error> {
        self.subject.insert(change.digest().into());
        match change {
            GuardedChange::DeleteTopic(name) => {
                image.topic(name)?.settings.check_not_registry("delete")?;
                let writes_letters =
                    |queue: &Queue| queue.settings.dead_letter_topic.as_ref() == Some(name);
                for queue in image.queues().filter(|queue| writes_letters(queue)) {
                    self.add_certain(LossKind::DeadLetterTopic, queue, name);
                }
                self.add_topic(image, name, WHOLE, &Effect::Removal)
            }
            GuardedChange::Settings(name, changes) => {
                let topic = image.topic(name)?;
                self.subject.insert(topic.id.as_u128());
                let planned = Rules::of(&planned(name, changes)?);
                // Settings that reach nothing need no count, so they can be changed during any
                // failure.
                let Some(Reach { limits, mut waits_for }) =
                    planned.reach_beyond(&Rules::of(&topic.settings))
                else {
                    return Ok(());
                };
                // Until an upgrade is finalized, a leader may run a release whose compaction waits
                // for nobody.
                if waits_for == WaitsFor::Queues && !image.has_level(PARKING_LEVEL) {
                    waits_for = WaitsFor::Nobody;
                }
                let end = limits.map_or(WHOLE, End::Retention);
                self.add_topic(image, name, end, &Effect::Expiry(waits_for))
            }
            GuardedChange::AddPartitions(name) => {
                let is_compacted = image.topic(name)?.settings.cleaning().is_some();
                self.add_topic(image, name, WHOLE, &Effect::KeysMove { is_compacted })
            }
            GuardedChange::Trim(starts) => self.add_starts(image, starts, &Effect::Removal),
            GuardedChange::DeleteQueue(name) => {
                let (queue, effect) = self.add_queue(image, name)?;
                let mut topics = queue.topics.keys().filter_map(|id| image.topic_of(*id));
                topics.try_for_each(|(topic, _)| self.add_topic(image, topic, WHOLE, &effect))
            }
            GuardedChange::QueueSettings(name, changes) => {
                let (queue, _) = self.add_queue(image, name)?;
                if !releases_dead_jobs(&queue.settings, &queue.settings.with(changes)?) {
                    return Ok(());
                }
                let effect = Effect::DeadReleased(queue.name.clone());
                let mut topics = queue.topics.keys().filter_map(|id| image.topic_of(*id));
                topics.try_for_each(|(topic, _)| self.add_topic(image, topic, WHOLE, &effect))
            }
            GuardedChange::DiscardDead(name, only) => {
                let (queue, _) = self.add_queue(image, name)?;
                let effect = Effect::DeadReleased(queue.name.clone());
                match only {
                    _ if queue.settings.keeps_dead_letters() => Ok(()),
                    Some((at, offset)) => {
                        let end = offset.map_or(WHOLE, End::Offset);
                        self.add_cut(image, at.clone(), end, &effect)
                    }
                    None => {
                        let mut topics = queue.topics.keys().filter_map(|id| image.topic_of(*id));
                        topics.try_for_each(|(it, _)| self.add_topic(image, it, WHOLE, &effect))
                    }
                }
            }
            GuardedChange::Unsubscribe(name, topics) => {
                let (_, effect) = self.add_queue(image, name)?;
                let mut topics = topics.iter().filter(|topic| image.topic(topic).is_ok());
                topics.try_for_each(|topic| self.add_topic(image, topic, WHOLE, &effect))
            }
            GuardedChange::ResetQueue(name, starts) => {
                let (_, effect) = self.add_queue(image, name)?;
                self.add_starts(image, starts, &effect)
            }
            GuardedChange::Omit { queue, topics, dead_letter_topic } => {
                let (queue, _) = self.add_queue(image, queue)?;
                for topic in topics {
                    self.add_certain(LossKind::Subscription, queue, topic);
                }
                if let (true, Some(topic)) = (dead_letter_topic, &queue.settings.dead_letter_topic)
                {
                    self.add_certain(LossKind::DeadLetterTopic, queue, topic);
                }
                Ok(())
            }
            GuardedChange::MoveOffsets(group, starts) => {
                self.add_starts(image, starts, &Effect::GroupSkips(group.to_string()))
            }
            GuardedChange::ClusterSettings(_) => Ok(()),
        }
    }

    fn add_queue<'a>(
        &mut self,
        image: &'a Image,
        name: &GroupName,
    ) -> Result<(&'a Queue, Effect), Error> {
        let queue: &Queue = image.queue(name.as_str())?;
        let cursors = queue.topics.values().flat_map(|topic| topic.cursors.values());
        let subscriptions = queue.topics.values().map(|topic| topic.since);
        let ids = cursors.map(|cursor| cursor.id).chain(subscriptions).chain([queue.id]);
        self.subject.extend(ids.map(u128::from));
        Ok((queue, Effect::QueueSkips(queue.name.clone())))
    }

    fn add_certain(&mut self, kind: LossKind, queue: &Queue, topic: &TopicName) {
        let tally = Tally {
            kind,
            reader: Some(queue.name.clone()),
            amount: Amount::Exactly(1),
            has_dead: false,
        };
        self.certain.push((Some(topic.to_string()), tally));
    }

    fn add_topic(
        &mut self,
        image: &Image,
        name: &TopicName,
        end: End,
        effect: &Effect,
    ) -> Result<(), Error> {
        (0..image.topic(name)?.partition_count()).try_for_each(|number| {
            self.add_cut(image, TopicPartition::new(name.clone(), PartitionId(number)), end, effect)
        })
    }

    fn add_starts(
        &mut self,
        image: &Image,
        starts: &NewStarts,
        effect: &Effect,
    ) -> Result<(), Error> {
        let mut starts = starts.iter();
        starts.try_for_each(|(at, end)| self.add_cut(image, at.clone(), End::Offset(*end), effect))
    }

    fn add_cut(
        &mut self,
        image: &Image,
        at: TopicPartition,
        end: End,
        effect: &Effect,
    ) -> Result<(), Error> {
        let topic_id = image.partition(&at.topic, at.partition)?.0.id;
        // The subscriptions of a queue already identify its topics.
        if !matches!(effect, Effect::QueueSkips(_)) {
            self.subject.insert(topic_id.as_u128());
        }
        self.cuts.push(Cut { at, topic_id, end, effect: effect.clone() });
        Ok(())
    }
}

/// Returns whether a queue stops holding its dead jobs, including those that have no whole copy in
/// a dead-letter topic.
fn releases_dead_jobs(current: &QueueSettings, planned: &QueueSettings) -> bool {
    planned.keeps_dead_letters() && !current.keeps_dead_letters()
}

/// Returns the `planned` retention of unused offsets if they expire sooner with it. Zero means
/// never.
pub(super) fn shorter_offset_retention(current: Duration, planned: Duration) -> Option<Duration> {
    (!planned.is_zero() && (current.is_zero() || planned < current)).then_some(planned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_core::queue::names;

    #[test]
    fn changes_of_one_topic_have_different_digests() {
        let topic = TopicName::new("t").unwrap();
        let at = TopicPartition::new(topic.clone(), PartitionId(0));
        let retention = |ms: &str| {
            GuardedChange::Settings(
                topic.clone(),
                [("retention.ms".into(), Some(ms.into()))].into(),
            )
        };
        let changes = [
            GuardedChange::Trim([(at.clone(), 5)].into()),
            GuardedChange::Trim([(at, 6)].into()),
            retention("1"),
            retention("2"),
            GuardedChange::AddPartitions(topic.clone()),
            GuardedChange::DeleteTopic(topic.clone()),
        ];
        let digests: BTreeSet<u64> = changes.iter().map(GuardedChange::digest).collect();
        assert_eq!(digests.len(), changes.len());
    }

    #[test]
    fn only_the_first_whole_dead_letters_release_dead_jobs() {
        let settings = |(topic, copies): (Option<&str>, bool)| {
            let changes = SettingChanges::from([
                (names::DEAD_LETTER_TOPIC.to_owned(), topic.map(str::to_owned)),
                (names::DEAD_LETTER_COPY.to_owned(), Some(copies.to_string())),
            ]);
            QueueSettings::default().with(&changes).unwrap()
        };
        for (current, planned, expected) in [
            ((None, true), (Some("a"), true), true),
            ((Some("a"), false), (Some("a"), true), true),
            ((None, true), (Some("a"), false), false),
            ((Some("a"), true), (Some("b"), true), false),
            ((Some("a"), true), (None, true), false),
        ] {
            let found = releases_dead_jobs(&settings(current), &settings(planned));
            assert_eq!(found, expected, "from {current:?} to {planned:?}");
        }
    }

    #[test]
    fn only_a_shorter_offset_retention_has_an_effect() {
        for (current, planned, expected) in [
            (0, 0, None),
            (0, 9, Some(9)),
            (9, 0, None),
            (9, 9, None),
            (9, 8, Some(8)),
            (8, 9, None),
        ] {
            let found = shorter_offset_retention(
                Duration::from_secs(current),
                Duration::from_secs(planned),
            );
            assert_eq!(found, expected.map(Duration::from_secs), "from {current} to {planned}");
        }
    }
}
