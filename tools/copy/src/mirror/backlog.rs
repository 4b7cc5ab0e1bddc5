//! Counts the records by which the copies of a running mirror lag.

use super::engine::Mirror;
use super::progress::{Backlog, TopicProgress};
use crate::held_back;
use client::Client;
use protocol::{PartitionId, TopicName};
use server_core::maps::CollectMap;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;
use tokio::time::sleep;

const COUNT_INTERVAL: Duration = Duration::from_secs(2);

/// The offsets that a copy lacks, by partition.
type Lagging = BTreeMap<u32, Range<u64>>;

/// Keeps the counts of the lagging topics current. A topic that cannot be counted keeps its last
/// count.
pub(super) async fn follow_backlogs(mirror: &Mirror<'_>) -> ! {
    // Kafka cannot count records, so its lag stays a number of offsets.
    let Some(source) = mirror.source.ottla() else { std::future::pending::<!>().await };
    loop {
        sleep(COUNT_INTERVAL).await;
        let names: Vec<String> = mirror.progress().topics.keys().cloned().collect();
        for name in names {
            let lagging =
                mirror.progress().topics.get(&name).map(|topic| topic.lagging().collect());
            let backlogs = count(source.client(), &name, &lagging.unwrap_or_default()).await;
            if let Some((TopicProgress { backlogs: stored, .. }, backlogs)) =
                mirror.progress().topics.get_mut(&name).zip(backlogs)
            {
                *stored = backlogs;
            }
        }
    }
}

async fn count(source: &Client, topic: &str, lagging: &Lagging) -> Option<BTreeMap<u32, Backlog>> {
    if lagging.is_empty() {
        return Some(BTreeMap::new());
    }
    // Look up the held-back records too: a count ends at the first open transaction, but a failover
    // would also lose the records after it.
    let held = held_back::in_topics(source, [topic]).await;
    let starts: Vec<_> = lagging
        .iter()
        .map(|(partition, offsets)| (PartitionId(*partition), offsets.start))
        .collect();
    let counts = source.count_records_from(&TopicName::new(topic).ok()?, &starts).await.ok()?;
    let backlogs = counts.into_iter().filter_map(|count| {
        let end = lagging.get(&count.partition)?.end;
        let held = held.iter().find(|it| it.partition == count.partition);
        let below = held.map_or(end, |it| it.last_stable_offset.min(end));
        Some((count.partition, Backlog { records: count.records?, below }))
    });
    Some(backlogs.collect_map())
}
