//! Finds the clients that still use topics of a Kafka cluster. Nothing can fence them, so a cutover
//! can only look.

use crate::error::{Error, ErrorKind};
use crate::kafka::{Bound, GroupOffsets, KafkaCluster, PendingCommits};
use crate::text::first_names;
use crate::transfer::queues::SourceQueue;
use protocol::api::InventoryTopic;
use server_core::maps::CollectMap;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The maximum number of topics whose producers are looked up.
const PRODUCER_LOOKUPS_MAX: usize = 20;

/// Everything about some topics that their clients can change.
pub(super) struct Snapshot {
    pub(super) topics: Vec<InventoryTopic>,
    /// The offsets in these topics, and the errors for all groups that cannot be read.
    pub(super) groups: GroupOffsets,
    pub(super) queues: BTreeMap<String, SourceQueue>,
    /// By share group, the number of finished jobs that its start offsets may not cover.
    pub(super) finished_ahead: BTreeMap<String, u64>,
    /// The last stable offsets, by topic and partition.
    stable: BTreeMap<String, BTreeMap<u32, u64>>,
}

impl Snapshot {
    /// Reads the named topics. Fails unless all of them exist, and every partition has a leader.
    pub(super) async fn read(kafka: &KafkaCluster, names: &BTreeSet<&str>) -> Result<Self, Error> {
        let is_selected = |name: &str| names.contains(name);
        let (topics, stable) = kafka
            .retry(|| async {
                let topics = kafka.topics(&is_selected).await?;
                let stable = kafka.bounds(Bound::LastStable, &is_selected).await;
                let is_unavailable = |topic: &&InventoryTopic| {
                    topic.partitions.contains(&None)
                        || stable.get(&topic.name).map(BTreeMap::len)
                            != Some(topic.partitions.len())
                };
                if let Some(topic) = topics.iter().find(is_unavailable) {
                    let message =
                        format!("a partition of {} is unavailable in the source", topic.name);
                    return Err(Error::new(ErrorKind::Unavailable, message));
                }
                Ok((topics, stable))
            })
            .await?;
        let ends = topics.iter().map(|topic| (topic.name.clone(), (topic.id, end_offsets(topic))));
        let ends: BTreeMap<_, _> = ends.collect_map();
        if let Some(missing) = names.iter().find(|name| !ends.contains_key(**name)) {
            return Err(missing_topic_failure(missing));
        }
        let selected: BTreeSet<Uuid> = topics.iter().map(|topic| topic.id).collect();
        let mut groups = kafka.offsets(PendingCommits::Report).await?;
        groups.offsets.rows.retain(|(_, topic, _), _| selected.contains(topic));
        groups.pending.retain(|(_, topic)| selected.contains(topic));
        let share_groups = kafka.share_groups(&ends).await?;
        groups.denied.extend(share_groups.denied);
        Ok(Self {
            topics,
            groups,
            queues: share_groups.queues,
            finished_ahead: share_groups.finished_ahead,
            stable,
        })
    }

    /// Fails, and names the clients, if the topics are in use or have changed since `earlier`.
    pub(super) async fn check_idle(
        &self,
        kafka: &KafkaCluster,
        earlier: &Self,
    ) -> Result<(), Error> {
        let mut lines = self.writers(kafka, earlier).await;
        lines.extend(self.readers(kafka, earlier).await?);
        if lines.is_empty() {
            return Ok(());
        }
        let message = format!("the source is still in use\n{}", lines.join("\n"));
        Err(Error::new(ErrorKind::Conflict, message).hint(
            "stop these clients; only those that stay on Kafka belong in --exclude-topics and \
             --exclude-groups. After a crash, members and transactions remain until they time out",
        ))
    }

    async fn writers(&self, kafka: &KafkaCluster, earlier: &Self) -> Vec<String> {
        let mut lines = Vec::new();
        for (topic, before) in self.topics.iter().zip(&earlier.topics) {
            let name = &topic.name;
            if topic.id != before.id || topic.partitions.len() != before.partitions.len() {
                lines.push(format!("topic {name} was created again or got new partitions"));
                continue;
            }
            let Some((partition, mut line)) = self.find_write(topic, before) else { continue };
            if lines.len() < PRODUCER_LOOKUPS_MAX {
                let producers = kafka.producers(name, topic.id, partition).await;
                if !producers.is_empty() {
                    line = format!("{line} ({})", producers.join(", "));
                }
                line = kafka.hanging_transaction(name, topic.id, partition).await.unwrap_or(line);
            }
            lines.push(line);
        }
        lines
    }

    /// Returns the first partition of a topic that has grown or has a transaction open, and says
    /// which.
    fn find_write(&self, topic: &InventoryTopic, before: &InventoryTopic) -> Option<(u32, String)> {
        let name = &topic.name;
        let mut partitions = (0..).zip(end_offsets(topic).into_iter().zip(end_offsets(before)));
        partitions.find_map(|(number, (end, earlier_end))| {
            if end != earlier_end {
                return Some((number, format!("topic {name} is still receiving records")));
            }
            let stable = self.stable.get(name)?.get(&number).filter(|stable| **stable < end)?;
            Some((number, format!("{name}-{number} has an open transaction at offset {stable}")))
        })
    }

    async fn readers(&self, kafka: &KafkaCluster, earlier: &Self) -> Result<Vec<String>, Error> {
        // A later, more telling finding about a group replaces an earlier one.
        let mut findings: BTreeMap<&str, String> = BTreeMap::new();
        let mut with_offsets: BTreeSet<&str> = self.queues.keys().map(String::as_str).collect();
        for (key, (offset, _)) in &self.groups.offsets.rows {
            let (group, ..) = key;
            with_offsets.insert(group);
            if earlier.groups.offsets.rows.get(key).is_none_or(|(before, _)| before != offset) {
                findings.insert(group, "is still committing offsets".to_owned());
            }
        }
        for (group, queue) in &self.queues {
            if earlier.queues.get(group) != Some(queue) {
                findings.insert(group, "is still finishing records".to_owned());
            }
        }
        for (group, _) in &self.groups.pending {
            findings.insert(group, "has offsets in an open transaction".to_owned());
        }
        let active = kafka.active_groups().await?;
        for group in &active {
            // Connect workers do not report their internal topics, so recognize those by their
            // usual names.
            let is_internal =
                |topic: &String| topic.contains("connect") || topic.contains(&group.name);
            if group.is_connect && self.stable.keys().any(is_internal) {
                let workers = first_names(&group.members);
                findings.insert(&group.name, format!("has Kafka Connect workers: {workers}"));
                continue;
            }
            let uses_topics = group.topics.iter().any(|topic| self.stable.contains_key(topic));
            if uses_topics
                || (group.has_unknown_topics && with_offsets.contains(group.name.as_str()))
            {
                let finding = if group.members.is_empty() {
                    "has members".to_owned()
                } else {
                    format!("has members: {}", first_names(&group.members))
                };
                findings.insert(&group.name, finding);
            }
        }
        Ok(findings.iter().map(|(group, finding)| format!("group {group:?} {finding}")).collect())
    }
}

/// Returns the high watermarks of a topic's partitions, with 0 for one that has no leader.
pub(super) fn end_offsets(topic: &InventoryTopic) -> Vec<u64> {
    topic.partitions.iter().map(|ends| ends.map_or(0, |it| it.high_watermark)).collect()
}

/// Returns the error for a copy that cannot be checked, because its source is gone.
pub(super) fn missing_topic_failure(topic: &str) -> Error {
    let message = format!("the source has no topic {topic}, or this user may not describe it");
    Error::new(ErrorKind::Conflict, message)
        .hint("exclude it with --exclude-topics, or pass --force to promote it as it is")
}
