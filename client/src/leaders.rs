//! A cache of each topic's partition count and partition leaders. The leaders are only a hint: any
//! broker accepts any request, but sending it to the leader saves a network hop. A consumer with a
//! rack records the replica in that rack instead.

use super::{Client, Error};
use parking_lot::{Mutex, MutexGuard};
use protocol::{PartitionId, TopicName};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a cached topic stays valid. It is then looked up again, because it may have gained
/// partitions.
pub(super) const METADATA_AGE_MAX: Duration = Duration::from_mins(5);

/// A cache of topic metadata. Clones share the same cache.
#[derive(Debug, Clone)]
pub(super) struct MetadataCache {
    client: Client,
    topics: Arc<Mutex<HashMap<TopicName, CachedTopic>>>,
}

/// The cached metadata of one topic.
#[derive(Debug, Default)]
struct CachedTopic {
    /// The `host:port` of each partition's leader, if known.
    leaders: Vec<Option<String>>,
    /// When the topic was looked up. If it never was, `leaders` holds only the leaders that
    /// responses reported, and its length is not the partition count.
    loaded_at: Option<Instant>,
}

impl MetadataCache {
    /// Creates an empty cache.
    pub(super) fn new(client: Client) -> Self {
        Self { client, topics: Arc::default() }
    }

    /// Returns a topic's partition count. If the cache entry is missing or stale, reloads it along
    /// with the broker list.
    pub(super) async fn partitions(&self, topic: &TopicName) -> Result<u32, Error> {
        if let Some(cached) = self.topics().get(topic)
            && cached.loaded_at.is_some_and(|loaded_at| loaded_at.elapsed() < METADATA_AGE_MAX)
        {
            return Ok(partition_count(&cached.leaders));
        }
        let brokers = self.client.discover().await?;
        let view = self.client.describe(topic).await?;
        let address = |id: u64| brokers.iter().find(|broker| broker.id == id);
        let leaders: Vec<Option<String>> = view
            .partitions
            .iter()
            .map(|partition| Some(address(partition.leader?)?.http.clone()))
            .collect();
        let partitions = partition_count(&leaders);
        self.topics()
            .insert(topic.clone(), CachedTopic { leaders, loaded_at: Some(Instant::now()) });
        Ok(partitions)
    }

    /// Returns the cached address of the partition's leader.
    pub(super) fn leader(&self, topic: &TopicName, partition: PartitionId) -> Option<String> {
        let topics = self.topics();
        let leaders = &topics.get(topic)?.leaders;
        leaders.get(usize::try_from(partition.0).ok()?)?.clone()
    }

    /// Records the leader that a response reported. Pass `None` to forget the leader after a failed
    /// request.
    pub(super) fn set_leader(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        leader: Option<String>,
    ) {
        let mut topics = self.topics();
        let Ok(index) = usize::try_from(partition.0) else { return };
        if !topics.contains_key(topic) {
            topics.insert(topic.clone(), CachedTopic::default());
        }
        let Some(cached) = topics.get_mut(topic) else { return };
        if cached.loaded_at.is_none() && leader.is_some() && cached.leaders.len() <= index {
            cached.leaders.resize(index + 1, None);
        }
        if let Some(entry) = cached.leaders.get_mut(index) {
            *entry = leader;
        }
    }

    fn topics(&self) -> MutexGuard<'_, HashMap<TopicName, CachedTopic>> {
        self.topics.lock()
    }
}

fn partition_count(leaders: &[Option<String>]) -> u32 {
    u32::try_from(leaders.len()).expect("a topic has at most PARTITIONS_MAX partitions")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reported_leader_is_cached_without_a_topic_lookup() {
        let cache =
            MetadataCache::new(Client::new(&["localhost:1".to_owned()], Duration::from_secs(1)));
        let topic = TopicName::new("t").unwrap();
        let partition = PartitionId(2);
        cache.set_leader(&topic, partition, Some("b:8080".to_owned()));
        assert_eq!(cache.leader(&topic, partition).as_deref(), Some("b:8080"));
        assert_eq!(cache.leader(&topic, PartitionId(1)), None);
        cache.set_leader(&topic, partition, None);
        assert_eq!(cache.leader(&topic, partition), None);
    }
}
