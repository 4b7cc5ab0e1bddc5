//! Names the open transactions that limit the answer of a command.

use crate::cli::output::Output;
use crate::cli::size::pluralize;
use client::{Call, Client, LogOffsets, TopicPartition};
use protocol::api::HeldPartition;
use serde::Deserialize;
use server::security::terminal::escape_line;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of partitions that one command lists at a time.
const LISTED_MAX: usize = 10;
/// The maximum number of topics that a request names. A longer selection is filtered from all topics.
const NAMED_TOPICS_MAX: usize = 20;
/// The timeout of a lookup. It is short, because the lookup only annotates another answer.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// The interval at which a command that follows partitions looks for open transactions.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the partitions of `topics` that are held back, or none if the cluster cannot tell.
pub(crate) async fn in_topics<'a>(
    client: &Client,
    topics: impl IntoIterator<Item = &'a str>,
) -> Vec<HeldPartition> {
    #[derive(Deserialize)]
    struct HeldPartitions {
        partitions: Vec<HeldPartition>,
    }
    let topics: BTreeSet<&str> = topics.into_iter().collect();
    let query = match topics.len() {
        0 => return Vec::new(),
        1..=NAMED_TOPICS_MAX => format!("?topics={}", Vec::from_iter(topics.clone()).join(",")),
        _ => String::new(),
    };
    let call = Call::get(format!("/v1/held-back{query}"));
    let response = client.send(&call, Instant::now() + LOOKUP_TIMEOUT).await;
    let listed = response.and_then(|response| response.json::<HeldPartitions>());
    let mut held = listed.map(|it| it.partitions).unwrap_or_default();
    held.retain(|it| topics.contains(it.topic.as_str()));
    held
}

/// Returns those of the partitions, each a topic and a number, that are held back.
pub(crate) async fn in_partitions(
    client: &Client,
    partitions: BTreeSet<(&str, u32)>,
) -> Vec<HeldPartition> {
    let mut held = in_topics(client, partitions.iter().map(|(topic, _)| *topic)).await;
    held.retain(|it| partitions.contains(&(it.topic.as_str(), it.partition)));
    held
}

/// Describes a partition whose offsets show that it is held back, without its transaction.
pub(crate) fn from_offsets(at: &TopicPartition, log: LogOffsets) -> Option<HeldPartition> {
    let offsets = log.last_stable_offset..log.high_watermark;
    (!offsets.is_empty()).then(|| HeldPartition::new(at.topic.to_string(), at.partition.0, offsets))
}

/// Adds the transactions that still hold these partitions back at the same offset.
pub(crate) async fn add_causes(client: &Client, held: &mut [HeldPartition]) {
    let current = in_topics(client, held.iter().map(|it| it.topic.as_str())).await;
    for earlier in held {
        if let Some(same) = current.iter().find(|it| position(it) == position(earlier)) {
            earlier.transactional_id.clone_from(&same.transactional_id);
            earlier.is_unfinished_copy = same.is_unfinished_copy;
        }
    }
}

fn position(held: &HeldPartition) -> (&str, u32, u64) {
    (&held.topic, held.partition, held.last_stable_offset)
}

/// Describes the transaction that holds a partition back.
pub(crate) fn describe_cause(held: &HeldPartition) -> String {
    let offset = held.last_stable_offset;
    match &held.transactional_id {
        _ if held.is_unfinished_copy => format!(
            "a mirror or a restore has copied only part of a transaction at offset {offset}"
        ),
        Some(id) => {
            format!(
                "a transaction is open at offset {offset} (transactional id {})",
                escape_line(id)
            )
        }
        None => format!("a transaction is open at offset {offset}"),
    }
}

/// Prints a warning for each partition.
pub(crate) fn warn(held: &[HeldPartition], output: &Output) {
    for partition in held.iter().take(LISTED_MAX) {
        let HeldPartition { topic, partition: number, last_stable_offset: first, .. } = partition;
        let last = partition.high_watermark.saturating_sub(1);
        let cause = describe_cause(partition);
        output.warn(format!(
            "{topic}-{number}: offsets {first} to {last} cannot be read yet, because {cause}"
        ));
    }
    if held.len() > LISTED_MAX {
        let more = pluralize(held.len() - LISTED_MAX, "more partition");
        output.warn(format!("open transactions hold back {more}; see `ottla transaction list`"));
    }
}

/// Warns about the transactions that stay open while a command follows partitions.
#[derive(Debug)]
pub(crate) struct Watch {
    checked_at: Instant,
    /// The partitions of the last check, each with whether it has been reported.
    seen: Vec<(HeldPartition, bool)>,
}

impl Watch {
    pub(crate) fn new() -> Self {
        Self { checked_at: Instant::now(), seen: Vec::new() }
    }

    /// Returns whether it is time for another check.
    pub(crate) fn is_due(&self) -> bool {
        self.checked_at.elapsed() >= WATCH_INTERVAL
    }

    /// Warns once about each transaction that the previous check has seen too. Shorter ones are normal.
    pub(crate) fn report(&mut self, held: Vec<HeldPartition>, output: &Output) {
        let mut lasting = Vec::new();
        let previous = std::mem::take(&mut self.seen);
        for partition in held {
            let earlier = previous.iter().find(|(it, _)| position(it) == position(&partition));
            if let Some((_, false)) = earlier {
                lasting.push(partition.clone());
            }
            self.seen.push((partition, earlier.is_some()));
        }
        warn(&lasting, output);
        self.checked_at = Instant::now();
    }
}
