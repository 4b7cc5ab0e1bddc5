//! Finds the open transactions that hold partitions back.

use client::{Call, Client};
use protocol::api::HeldPartition;
use serde::Deserialize;
use server_core::security::terminal::escape_line;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of topics that a request names. A longer selection is filtered from all
/// topics.
const NAMED_TOPICS_MAX: usize = 20;

/// The timeout of a lookup. It is short, because the lookup only annotates another answer.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the partitions of `topics` that are held back, or none if the cluster cannot tell.
pub async fn in_topics<'a>(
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
    let mut held = listed.map_or_default(|it| it.partitions);
    held.retain(|it| topics.contains(it.topic.as_str()));
    held
}

/// Returns those of the partitions, each a topic and a number, that are held back.
pub async fn in_partitions(
    client: &Client,
    partitions: BTreeSet<(&str, u32)>,
) -> Vec<HeldPartition> {
    let mut held = in_topics(client, partitions.iter().map(|(topic, _)| *topic)).await;
    held.retain(|it| partitions.contains(&(it.topic.as_str(), it.partition)));
    held
}

/// Adds the transactions that still hold these partitions back at the same offset.
pub async fn add_causes(client: &Client, held: &mut [HeldPartition]) {
    let current = in_topics(client, held.iter().map(|it| it.topic.as_str())).await;
    for earlier in held {
        if let Some(same) = current.iter().find(|it| position(it) == position(earlier)) {
            earlier.transactional_id.clone_from(&same.transactional_id);
            earlier.is_unfinished_copy = same.is_unfinished_copy;
        }
    }
}

/// Returns the topic, the partition and the offset, which identify the transaction that holds a
/// partition back.
pub fn position(held: &HeldPartition) -> (&str, u32, u64) {
    (&held.topic, held.partition, held.last_stable_offset)
}

/// Describes the transaction that holds a partition back.
pub fn describe_cause(held: &HeldPartition) -> String {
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
