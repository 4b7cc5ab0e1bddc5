//! The topic that is copied, and the selection of topics by name.

use crate::error::{Error, ErrorKind};
use client::TopicName;
use protocol::api::{InventoryTopic, OriginView, PartitionEnds};
use regex_lite::Regex;
use server_core::metadata::Settings;
use std::collections::BTreeMap;
use uuid::Uuid;

/// A topic of a source cluster or of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SourceTopic {
    pub(crate) name: TopicName,
    pub(crate) cluster_id: Uuid,
    pub(crate) id: Uuid,
    pub(crate) replication_factor: u32,
    /// The settings that are not the default.
    pub(crate) config: BTreeMap<String, String>,
    /// The origin of the topic, if it is itself a copy.
    pub(crate) origin: Option<OriginView>,
    /// The offsets of each partition; `None` for a partition without a leader.
    pub(crate) partitions: Vec<Option<PartitionEnds>>,
}

impl SourceTopic {
    /// Converts a topic from an inventory. Fails if the user may not read its settings, which would
    /// otherwise be mistaken for the defaults.
    pub(crate) fn from_inventory(cluster_id: Uuid, topic: InventoryTopic) -> Result<Self, Error> {
        let config = visible_config(&topic)?.clone();
        let InventoryTopic { name, id, replication_factor, origin, partitions, .. } = topic;
        let name = parse_topic_name(&name)?;
        Ok(Self { name, cluster_id, id, replication_factor, config, origin, partitions })
    }

    /// Returns the settings, parsed.
    pub(crate) fn settings(&self) -> Settings {
        Settings::of(self.config.clone())
    }
}

/// Returns the settings of a topic, or the error that names the missing permission.
pub(crate) fn visible_config(topic: &InventoryTopic) -> Result<&BTreeMap<String, String>, Error> {
    topic.config.as_ref().ok_or_else(|| {
        Error::new(
            ErrorKind::Other,
            format!("not allowed: describe-configs on topic {}", topic.name),
        )
    })
}

/// Adds the name of a topic to a failure that does not mention it.
pub(crate) fn with_topic_name(topic: &str, failure: Error) -> Error {
    let is_name_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let mut words = failure.message.split(|c| !is_name_char(c));
    if words
        .any(|word| word == topic || word.rsplit_once('-').is_some_and(|(name, _)| name == topic))
    {
        return failure;
    }
    Error { message: format!("topic {topic}: {}", failure.message), ..failure }
}

/// Parses a topic name that came from a cluster or a file.
pub fn parse_topic_name(name: &str) -> Result<TopicName, Error> {
    TopicName::new(name).map_err(|error| Error::new(ErrorKind::InvalidInput, error.to_string()))
}

/// A regular expression that must match a whole topic or group name.
#[derive(Debug, Clone)]
pub struct TopicPattern {
    text: String,
    regex: Regex,
    excluded: Option<Regex>,
    only_excludes: bool,
}

impl TopicPattern {
    /// Parses the value of `--topics`.
    pub fn parse(text: &str) -> Result<Self, regex_lite::Error> {
        let regex = Regex::new(&format!("^(?s:{text})$"))?;
        Ok(Self { text: text.to_owned(), regex, excluded: None, only_excludes: false })
    }

    /// Combines `--topics` and `--exclude-topics`. `None` selects all topics.
    pub fn select(included: Option<&Self>, excluded: Option<&Self>) -> Option<Self> {
        let Some(excluded) = excluded else { return included.cloned() };
        let only_excludes = included.is_none();
        let included = included.cloned().or_else(|| Self::parse(".*").ok())?;
        let text = format!("{} except {}", included.text, excluded.text);
        Some(Self { text, excluded: Some(excluded.regex.clone()), only_excludes, ..included })
    }

    /// Returns whether this is `--exclude-topics` without `--topics`.
    pub(crate) fn only_excludes(&self) -> bool {
        self.only_excludes
    }

    /// Returns the pattern as the user wrote it.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether the pattern matches all of `name`.
    pub fn matches(&self, name: &str) -> bool {
        self.regex.is_match(name) && !self.excluded.as_ref().is_some_and(|it| it.is_match(name))
    }
}
