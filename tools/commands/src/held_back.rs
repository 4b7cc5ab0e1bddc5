//! Names the open transactions that limit the answer of a command.

use cli::output::Output;
use cli::size::pluralize;
use client::{LogOffsets, TopicPartition};
use copy::held_back::{describe_cause, position};
use protocol::api::HeldPartition;
use std::time::Duration;
use tokio::time::Instant;

pub(crate) use copy::held_back::{add_causes, in_partitions, in_topics};

/// The maximum number of partitions that one command lists at a time.
const LISTED_MAX: usize = 10;
/// The interval at which a command that follows partitions looks for open transactions.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// Describes a partition whose offsets show that it is held back, without its transaction.
pub(crate) fn from_offsets(at: &TopicPartition, log: LogOffsets) -> Option<HeldPartition> {
    let offsets = log.last_stable_offset..log.high_watermark;
    (!offsets.is_empty()).then(|| HeldPartition::new(at.topic.to_string(), at.partition.0, offsets))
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

    /// Warns once about each transaction that the previous check has seen too. Shorter ones are
    /// normal.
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
