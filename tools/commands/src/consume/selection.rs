//! Selects the topics and partitions that a command reads without a consumer group.

use crate::topic;
use cli::exit::Exit;
use cli::failure::Failure;
use cli::position::PartitionChoice;
use client::Client;
use protocol::api::TopicSummary;
use protocol::{PartitionId, TopicName};
use regex_lite::Regex;
use server_core::coordinator::TopicPattern;
use std::collections::BTreeSet;
use uuid::Uuid;

/// The topics to read.
#[derive(Debug)]
pub(crate) enum Topics {
    /// These topics, which must exist.
    Named(BTreeSet<TopicName>),
    /// Every topic whose whole name matches `include` but not `exclude`.
    Matching { include: Regex, exclude: Option<Regex> },
}

impl Topics {
    /// Selects topics by pattern, with the same syntax and limits as a consumer group's
    /// subscription.
    pub(super) fn matching(include: &str, exclude: Option<&str>) -> Result<Self, Failure> {
        let compile = |pattern| {
            let regex = TopicPattern::new(pattern).and_then(|pattern| pattern.to_regex());
            regex.map_err(|error| {
                Failure::new(Exit::Usage, error.message)
                    .hint("a pattern is a regular expression for the whole name, such as 'logs-.*'")
            })
        };
        Ok(Self::Matching {
            include: compile(include)?,
            exclude: exclude.map(compile).transpose()?,
        })
    }

    fn contains(&self, name: &TopicName) -> bool {
        match self {
            Self::Named(names) => names.contains(name),
            Self::Matching { include, exclude } => {
                let is_match = |regex: &Regex| regex.is_match(name.as_str());
                is_match(include) && !exclude.as_ref().is_some_and(is_match)
            }
        }
    }
}

/// The topics to read, and which of their partitions.
#[derive(Debug)]
pub(crate) struct Selection {
    topics: Topics,
    /// The requested partition numbers, or `None` for all partitions.
    partitions: Option<BTreeSet<u32>>,
}

/// An existing topic with its selected partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SelectedTopic {
    pub(crate) name: TopicName,
    /// The id, which distinguishes the topic from an earlier one of the same name.
    pub(crate) id: Uuid,
    pub(crate) partitions: BTreeSet<PartitionId>,
}

impl Selection {
    /// Creates a selection. No partitions, or -1 among them, selects all partitions.
    pub(crate) fn new(topics: Topics, partitions: &[PartitionChoice]) -> Self {
        let numbers: Option<BTreeSet<u32>> = partitions.iter().map(|it| it.number()).collect();
        Self { topics, partitions: numbers.filter(|numbers| !numbers.is_empty()) }
    }

    /// Returns whether the topics are selected by a pattern.
    pub(super) const fn is_pattern(&self) -> bool {
        matches!(self.topics, Topics::Matching { .. })
    }

    /// Looks up the selected topics. Fails if a named topic does not exist or lacks a requested
    /// partition.
    pub(crate) async fn resolve(&self, client: &Client) -> Result<Vec<SelectedTopic>, Failure> {
        let Topics::Named(names) = &self.topics else {
            return Ok(self.filter(&client.topics().await?));
        };
        let mut selected = Vec::new();
        for name in names {
            let topic = topic::describe_existing(client, name).await?;
            let count = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
            if let Some(partition) =
                self.partitions.iter().flatten().find(|number| **number >= count)
            {
                let message = format!("topic {name} has no partition {partition}: it has {count}");
                return Err(Failure::new(Exit::NotFound, message));
            }
            selected.push(self.select_partitions(name.clone(), topic.id, count));
        }
        Ok(selected)
    }

    /// Returns the selected topics of a listing.
    pub(super) fn filter(&self, listing: &[TopicSummary]) -> Vec<SelectedTopic> {
        let select = |topic: &TopicSummary| {
            let name =
                TopicName::new(&topic.name).ok().filter(|name| self.topics.contains(name))?;
            Some(self.select_partitions(name, topic.id, topic.partitions))
        };
        listing.iter().filter_map(select).collect()
    }

    fn select_partitions(&self, name: TopicName, id: Uuid, count: u32) -> SelectedTopic {
        let is_selected =
            |partition: &u32| self.partitions.as_ref().is_none_or(|it| it.contains(partition));
        let partitions = (0..count).filter(is_selected).map(PartitionId).collect();
        SelectedTopic { name, id, partitions }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the selected partitions of the topics `a`, `ab` and `b`, which have 1, 2 and 3
    /// partitions.
    fn selected(topics: Topics, partitions: &[PartitionChoice]) -> String {
        let listing = [("a", 1), ("ab", 2), ("b", 3)].map(|(name, partitions)| TopicSummary {
            name: name.to_owned(),
            id: Uuid::nil(),
            partitions,
            replication_factor: 1,
        });
        let topics = Selection::new(topics, partitions).filter(&listing);
        let names = topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |partition| format!("{}-{partition}", topic.name))
        });
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_pattern_selects_whole_names() {
        let matching = |include, exclude| Topics::matching(include, exclude).unwrap();
        assert_eq!(selected(matching("a", None), &[]), "a-0");
        assert_eq!(selected(matching("a.*", None), &[]), "a-0 ab-0 ab-1");
        assert_eq!(selected(matching(".*", Some(".*b")), &[]), "a-0");
        assert_eq!(Topics::matching("a)|(b", None).unwrap_err().exit, Exit::Usage);
    }

    #[test]
    fn partition_numbers_apply_to_every_topic_that_has_them() {
        let all = || Topics::matching(".*", None).unwrap();
        let second = PartitionChoice::One(1);
        assert_eq!(selected(all(), &[second]), "ab-1 b-1");
        assert_eq!(selected(all(), &[second, PartitionChoice::Any]), selected(all(), &[]));
    }
}
