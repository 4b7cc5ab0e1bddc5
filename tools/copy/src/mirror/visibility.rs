//! The losses that a user with too few permissions in the source would not notice. A promotion or a
//! verification may run as another user than the mirror did, or after a permission was revoked.

use super::losses::Account;
use super::queues::queues_on;
use super::source::LossKind;
use crate::error::{Error, ErrorKind};
use crate::kafka::KafkaCluster;
use crate::transfer::offsets::Offsets;
use crate::transfer::plan::is_promoted;
use crate::transfer::source::TopicPattern;
use protocol::api::InventoryTopic;
use protocol::guard::Verdict;
use server_core::maps::CollectMap;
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
        let pending: BTreeMap<_, _> =
            pending.map(|copy| (copy.id, copy.name.as_str())).collect_map();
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

    /// Finds the selected topics that Kafka hides, whether they were copied or not.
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
            Err(error) => {
                let is_whole_cluster = pattern.is_none_or(TopicPattern::only_excludes);
                let sees_any_name =
                    kafka.shows_any_topic().await? && kafka.shows_any_group().await?;
                let verdict = judge_unlisted(&error, is_whole_cluster, sees_any_name);
                if verdict == Verdict::Safe {
                    self.lines.push(format!("! topics that an ACL hides are left out: {error}"));
                }
                self.judge(LossKind::Offsets, verdict);
            }
        }
        Ok(())
    }
}

/// Judges a move whose request for the list of all topics has failed with `error`.
fn judge_unlisted(error: &Error, is_whole_cluster: bool, sees_any_name: bool) -> Verdict {
    let remedy = if error.kind == ErrorKind::Unavailable {
        "try again"
    } else if is_whole_cluster && !sees_any_name {
        "grant Describe on the cluster or on all topics and groups, or select topics with --topics"
    } else {
        // Either a tenant of a shared cluster is moving only its own topics, or the user may
        // describe any name, so that anything hidden is hidden on purpose.
        return Verdict::Safe;
    };
    Verdict::Unknown(format!("{error}, so hidden topics and groups go unnoticed; {remedy}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_cluster_needs_its_list_or_a_user_who_sees_any_name() {
        for (kind, is_whole_cluster, sees_any_name, expected) in [
            (ErrorKind::Other, true, true, Verdict::Safe),
            (ErrorKind::Other, true, false, Verdict::Unknown(())),
            (ErrorKind::Other, false, false, Verdict::Safe),
            (ErrorKind::Unavailable, true, true, Verdict::Unknown(())),
            (ErrorKind::Unavailable, false, false, Verdict::Unknown(())),
        ] {
            let verdict = judge_unlisted(&Error::new(kind, ""), is_whole_cluster, sees_any_name);
            assert_eq!(verdict.map(drop), expected, "{kind:?} {is_whole_cluster} {sees_any_name}");
        }
    }
}
