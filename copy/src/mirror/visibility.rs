//! The losses that a user with too few permissions in the source would not notice. A promotion or a
//! verification may run as another user than the mirror did, or after a permission was revoked.

use super::losses::Account;
use super::queues::queues_on;
use super::source::LossKind;
use crate::error::Error;
use crate::kafka::{KafkaCluster, is_denied};
use crate::transfer::offsets::Offsets;
use crate::transfer::plan::is_promoted;
use crate::transfer::source::TopicPattern;
use protocol::api::InventoryTopic;
use std::collections::{BTreeMap, BTreeSet};

impl Account<'_> {
    /// Finds the topics among `names` that are not `listed` because the source hides them.
    pub(super) async fn check_hidden_topics(
        &mut self,
        mut names: BTreeSet<&str>,
        listed: &[InventoryTopic],
    ) -> Result<(), Error> {
        for topic in listed {
            names.remove(topic.name.as_str());
        }
        for name in names {
            if Box::pin(self.source.hides_topic(name)).await? {
                let description = format!(
                    "topic {name} cannot be checked, because this user may not describe it in the source"
                );
                self.add(LossKind::Records, description);
            }
        }
        Ok(())
    }

    /// Finds the groups and queues of `copies` whose latest positions Kafka hides. Promoted copies
    /// are skipped, because they may have groups that Kafka never had.
    pub(super) async fn check_hidden_groups(
        &mut self,
        kafka: &KafkaCluster,
        copies: &[&InventoryTopic],
        committed: &Offsets,
        positions: &Offsets,
    ) -> Result<(), Error> {
        let pending = copies.iter().filter(|copy| !is_promoted(copy));
        let pending: BTreeMap<_, _> = pending.map(|copy| (copy.id, copy.name.as_str())).collect();
        let queues = queues_on(self.target, &pending.values().copied().collect()).await?;
        let rows = positions.rows.keys().filter(|(_, topic, _)| pending.contains_key(topic));
        let mut groups: BTreeSet<&String> = rows.map(|(group, ..)| group).collect();
        groups.extend(queues.iter().map(|queue| &queue.name));
        let visible = committed.rows.keys().map(|(group, ..)| group).collect();
        for group in groups.difference(&visible) {
            if self.source.has_group(group) && kafka.hides_group(group).await? {
                let description = format!(
                    "group {group:?} may have later offsets in Kafka, where this user may not describe it"
                );
                self.add(LossKind::Offsets, description);
            }
        }
        Ok(())
    }

    /// Finds the selected topics that Kafka hides, whether they were copied or not. A move of the
    /// whole cluster needs the permission to do so.
    pub(super) async fn check_selection(
        &mut self,
        pattern: Option<&TopicPattern>,
    ) -> Result<(), Error> {
        let Some(kafka) = self.source.kafka() else { return Ok(()) };
        match kafka.sizes().await {
            Ok(sizes) => {
                let unlisted = sizes.keys().map(String::as_str).filter(|name| {
                    pattern.is_none_or(|it| it.matches(name)) && kafka.topic_id(name).is_none()
                });
                self.check_hidden_topics(unlisted.collect(), &[]).await?;
            }
            Err(error) if !is_denied(&error) => {
                self.lines.push(format!("! hidden topics go unnoticed: {error}"));
            }
            Err(error) if pattern.is_none_or(TopicPattern::only_excludes) => {
                let description = format!(
                    "{error}, so hidden topics and groups go unnoticed; grant it, or select topics with --topics"
                );
                self.add(LossKind::Offsets, description);
            }
            // A tenant of a shared cluster does not get this permission.
            Err(_) => {}
        }
        Ok(())
    }
}
