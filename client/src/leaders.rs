//! A cache of each topic's partition count and partition leaders. The leaders are only a hint: any broker accepts any
//! request, but sending it to the leader saves a network hop.

use super::{Client, Error};
use parking_lot::{Mutex, MutexGuard};
use protocol::{PartitionId, TopicName};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a cached topic stays valid. It is then looked up again, because it may have gained partitions.
pub(super) const METADATA_AGE_MAX: Duration = Duration::from_mins(5);

/// A cache of topic metadata. Clones share the same cache.
#[derive(Debug, Clone)]
pub(super) struct MetadataCache {
    client: Client,
    topics: Arc<Mutex<HashMap<TopicName, CachedTopic>>>,
}

/// The cached metadata of one topic.
#[derive(Debug)]
struct CachedTopic {
    /// The `host:port` of each partition's leader, if known.
    leaders: Vec<Option<String>>,
    loaded_at: Instant,
}

impl MetadataCache {
    /// Creates an empty cache.
    pub(super) fn new(client: Client) -> Self {
        Self { client, topics: Arc::default() }
    }

    /// Returns a topic's partition count. If the cache entry is missing or stale, reloads it along with the broker
    /// list.
    pub(super) async fn partitions(&self, topic: &TopicName) -> Result<u32, Error> {
        if let Some(cached) = self.topics().get(topic)
            && cached.loaded_at.elapsed() < METADATA_AGE_MAX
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
        self.topics().insert(topic.clone(), CachedTopic { leaders, loaded_at: Instant::now() });
        Ok(partitions)
    }

    /// Returns the cached address of the partition's leader.
    pub(super) fn leader(&self, topic: &TopicName, partition: PartitionId) -> Option<String> {
        let topics = self.topics();
        let leaders = &topics.get(topic)?.leaders;
        leaders.get(usize::try_from(partition.0).ok()?)?.clone()
    }

    /// Records the leader that a response reported. Pass `None` to forget the leader after a failed request.
    pub(super) fn set_leader(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        leader: Option<String>,
    ) {
        let mut topics = self.topics();
        let cached = topics
            .get_mut(topic)
            .and_then(|cached| cached.leaders.get_mut(usize::try_from(partition.0).ok()?));
        if let Some(cached) = cached {
            *cached = leader;
        }
    }

    fn topics(&self) -> MutexGuard<'_, HashMap<TopicName, CachedTopic>> {
        self.topics.lock()
    }
}

fn partition_count(leaders: &[Option<String>]) -> u32 {
    u32::try_from(leaders.len()).expect("a topic has at most 1000 partitions")
}
