//! Reads and follows the records of one key, through any node.
//!
//! ```text
//!   Keys ── finds the partition of a key, its newest record and its history
//!     ├── query    ── calls the leaders of the partitions, and confirms them
//!     ├── follower ── the next records of a stream that has a key or a prefix
//!     ├── watch    ── reads new records once for all such streams of a topic
//!     └── indexer  ── keeps this node's indexes up to date, and removes unused ones
//! ```
//!
//! Clients choose partitions in different ways, and a topic can grow, so a key may be in any
//! partition. A lookup therefore queries all of them, with one call per leader. Offsets do not
//! order the records of different partitions, so a key that several have is refused.

mod follower;
mod indexer;
mod query;
mod watch;

pub use follower::{KeyFollower, StreamPosition};
pub(crate) use indexer::Indexer;
pub use indexer::KeepIndex;

use crate::replicas::{KEY_WAIT_MAX, READ_TIMEOUT, Replicas, undecided_key};
use crate::routing::Router;
use bytes::Bytes;
use protocol::partitioner::{Murmur2, Partitioner};
use protocol::{PartitionId, TopicName};
use query::TopicQuery;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Topic;
use server_core::partition::{KeyPage, KeyQuery};
use server_core::record_keys::{KEY_BYTES_MAX, KeyPlacement, KeyRecord, KeyVersion, quote_key};
use server_core::tasks::{Tasks, boxed};
use std::sync::Arc;
use thread_safe::ThreadSafe;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;
use watch::Watches;

/// The interface for requests by key.
#[derive(ThreadSafe)]
pub struct Keys {
    router: Arc<Router>,
    replicas: Arc<Replicas>,
    watches: Watches,
}

/// A key of a topic.
#[derive(Debug, Clone)]
pub struct KeyAddress {
    pub topic: TopicName,
    pub key: Bytes,
    /// The only partition to consider, if the request names one.
    pub partition: Option<PartitionId>,
}

/// How a lookup treats time and open transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lookup {
    /// Reflects every acknowledged write, and waits for a transaction that has written the key.
    Linearizable,
    /// Reads up to each leader's high watermark, and skips open transactions.
    Leader,
    /// Only finds the partition for a write, and does not wait for open transactions.
    Partition,
}

/// The result of a lookup.
pub struct FoundKey {
    pub topic_id: Uuid,
    partition_count: u32,
    /// The partition that has the key, or else the one that it hashes to.
    pub partition: PartitionId,
    /// The key's newest record with its partition's ends.
    pub page: KeyPage,
    /// Whether no record of the key can have been removed.
    pub is_complete: bool,
}

impl FoundKey {
    pub fn newest(&self) -> Option<&KeyRecord> {
        self.page.records.first()
    }

    pub fn version_at(&self, offset: u64) -> KeyVersion {
        KeyVersion::new(self.topic_id, self.partition.0, offset)
    }
}

impl Keys {
    pub fn new(router: Arc<Router>, replicas: Arc<Replicas>, tasks: Tasks) -> Self {
        let watches = Watches::new(Arc::clone(&replicas), tasks);
        Self { router, replicas, watches }
    }

    /// Fails if a key is too long for requests by key.
    pub fn check(key: &[u8]) -> Result<(), Error> {
        if key.len() > KEY_BYTES_MAX {
            let message = format!("the key has {} bytes; the limit is {KEY_BYTES_MAX}", key.len());
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        Ok(())
    }

    /// Chooses the partition for the next record of a key, or fails at `deadline`.
    #[boxed]
    pub async fn place(
        &self,
        address: &KeyAddress,
        deadline: Instant,
    ) -> Result<KeyPlacement, Error> {
        if let Some(partition) = address.partition {
            Self::check(&address.key)?;
            self.router.partition(&address.topic, partition)?;
            return Ok(KeyPlacement { partition, hashed_over: None });
        }
        let found = timeout_at(deadline, self.find(address, Lookup::Partition)).await;
        let FoundKey { partition, partition_count, page, .. } = found.map_err(|_elapsed| {
            let message = format!("timed out looking up key {}", quote_key(&address.key));
            Error::new(ErrorKind::ReadTimedOut, message)
        })??;
        Ok(KeyPlacement { partition, hashed_over: (!page.has_key()).then_some(partition_count) })
    }

    /// Finds the newest record of a key.
    #[boxed]
    pub async fn find(&self, address: &KeyAddress, lookup: Lookup) -> Result<FoundKey, Error> {
        Self::check(&address.key)?;
        let _permit = self.replicas.admission().fetch()?;
        let deadline = Instant::now() + KEY_WAIT_MAX + READ_TIMEOUT;
        let topic = || self.router.image().topic(&address.topic).cloned();
        let shape =
            |topic: Result<Arc<Topic>, Error>| topic.ok().map(|it| (it.id, it.partition_count()));
        loop {
            let seen = topic();
            let found = match &seen {
                Ok(topic) => Box::pin(self.find_in(topic, address, lookup, deadline)).await,
                Err(error) => Err(error.clone()),
            };
            // Refresh the metadata, because the topic may have been created, replaced or extended
            // without this node's knowledge. A query that has reached all partitions has confirmed
            // the metadata already.
            let is_unknown = found.as_ref().is_err_and(|error| {
                matches!(error.kind, ErrorKind::UnknownTopic | ErrorKind::UnknownPartition)
            });
            if is_unknown && lookup != Lookup::Leader {
                self.router.confirm_image(deadline).await?;
            }
            if shape(seen) == shape(topic()) {
                return found;
            }
        }
    }

    async fn find_in(
        &self,
        topic: &Topic,
        address: &KeyAddress,
        lookup: Lookup,
        deadline: Instant,
    ) -> Result<FoundKey, Error> {
        let KeyAddress { topic: name, key, partition } = address;
        let partitions: Vec<PartitionId> = match partition {
            Some(partition) => vec![*partition],
            None => (0..topic.partition_count()).map(PartitionId).collect(),
        };
        let query =
            KeyQuery { skips_undecided: lookup == Lookup::Leader, ..KeyQuery::newest(key.clone()) };
        let querying = TopicQuery { keys: self, topic: name, query: &query, lookup, deadline };
        let mut pages = querying.run(&partitions).await?;
        let is_stray = |page: &KeyPage| page.records.first().is_some_and(|it| it.is_stray);
        let is_complete = topic.settings.cleaning().is_none()
            && pages.values().all(|page| page.is_complete && !is_stray(page));
        let holders: Vec<u32> =
            pages.iter().filter(|(_, page)| page.has_key()).map(|(number, _)| *number).collect();
        let partition = match holders.as_slice() {
            [] => partition.unwrap_or_else(|| Murmur2.partition(key, topic.partition_count())),
            [only] => PartitionId(*only),
            several => return Err(split_key(address, several)),
        };
        let page = pages.remove(&partition.0).expect("every candidate was queried");
        if lookup == Lookup::Linearizable && page.awaited_producer().is_some() {
            return Err(undecided_key(name.as_str(), key));
        }
        Ok(FoundKey {
            topic_id: topic.id,
            partition_count: topic.partition_count(),
            partition,
            page,
            is_complete,
        })
    }

    /// Reads records of a key in one partition, whose ends the caller has confirmed.
    #[boxed]
    pub async fn read(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        query: KeyQuery,
    ) -> Result<KeyPage, Error> {
        let _permit = self.replicas.admission().fetch()?;
        let deadline = Instant::now() + KEY_WAIT_MAX + READ_TIMEOUT;
        let lookup = Lookup::Leader;
        let querying = TopicQuery { keys: self, topic, query: &query, lookup, deadline };
        let mut pages = querying.run(&[partition]).await?;
        let page = pages.remove(&partition.0).expect("the partition was queried");
        if page.awaited_producer().is_some() {
            return Err(undecided_key(topic.as_str(), &query.key));
        }
        Ok(page)
    }
}

fn split_key(KeyAddress { topic, key, .. }: &KeyAddress, partitions: &[u32]) -> Error {
    let message = format!(
        "key {} has records in the partitions {partitions:?} of topic {topic}, so none is known to \
         be the newest. Partitions were added, or its writers partition differently; librdkafka \
         needs partitioner=murmur2_random. Choose one with ?partition=N, and DELETE the key in the \
         others with the header Record-Header-Ottla-Stray: true",
        quote_key(key)
    );
    Error::new(ErrorKind::SplitKey, message)
}
