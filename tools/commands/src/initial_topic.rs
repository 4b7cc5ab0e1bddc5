//! The option `--topic NAME[:PARTITIONS]` of the commands that start their own nodes.

use crate::topic::parse_name;
use protocol::{PARTITIONS_MAX, TopicName};

/// A topic that is created at startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialTopic {
    pub name: TopicName,
    pub partitions: Option<u32>,
}

/// Parses `NAME[:PARTITIONS]`.
pub fn parse_topic(text: &str) -> Result<InitialTopic, String> {
    let (name, partitions) = match text.split_once(':') {
        Some((name, partitions)) => (name, Some(parse_partitions(partitions)?)),
        None => (text, None),
    };
    Ok(InitialTopic { name: parse_name(name)?, partitions })
}

/// Parses a number of partitions.
pub fn parse_partitions(text: &str) -> Result<u32, String> {
    let count = text.parse().ok().filter(|count| (1..=PARTITIONS_MAX).contains(count));
    count
        .ok_or_else(|| format!("{text:?} is not a number of partitions from 1 to {PARTITIONS_MAX}"))
}
