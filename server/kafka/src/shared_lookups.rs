//! Looks up leaders and in-sync replicas for `Metadata` requests, and lets large requests share
//! that work.
//!
//! After a failover, hundreds of clients may request thousands of partitions at once. Separate
//! lookups would occupy every broker for so long that its heartbeats were late. Large requests
//! therefore take turns, and all that arrive during one lookup share the next. Nothing is cached: a
//! request uses only a lookup that started after it arrived.

use parking_lot::Mutex;
use raft::{GroupId, NodeId};
use server_admin::Broker;
use server_broker::{LeaderRequirement, Leaders};
use server_core::metadata::{Placement, Topic};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OnceCell;
use tokio::task::yield_now;
use uuid::Uuid;

/// The number of partitions from which a request is large. Smaller ones never wait for the
/// elections of other topics.
const SHARED_PARTITIONS_MIN: usize = 500;

pub(super) struct PartitionStates {
    pub(super) leaders: Leaders,
    pub(super) in_sync: BTreeMap<GroupId, Vec<NodeId>>,
}

#[derive(Default)]
pub(super) struct SharedLookups {
    /// The lookup that has not started yet.
    next: Mutex<Arc<Lookup>>,
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Lookup {
    /// The topics by id and partition count, since a topic may grow between two requests.
    topics: Mutex<BTreeMap<(Uuid, u32), Arc<Topic>>>,
    result: OnceCell<PartitionStates>,
}

impl SharedLookups {
    /// Calls `respond` with the states of at least the partitions of `topics`.
    pub(super) async fn with_states<T>(
        &self,
        broker: &Broker,
        topics: Vec<Arc<Topic>>,
        respond: impl FnOnce(&PartitionStates) -> T,
    ) -> T {
        if topics.iter().map(|topic| topic.partitions.len()).sum::<usize>() < SHARED_PARTITIONS_MIN
        {
            return respond(&look_up(broker, topics).await);
        }
        let lookup = self.join(topics);
        let _turn = self.turn.lock().await;
        let states = lookup.result.get_or_init(|| look_up(broker, self.close(&lookup))).await;
        // A large response takes milliseconds, so the runtime must poll its sockets and timers
        // between two of them.
        yield_now().await;
        respond(states)
    }

    fn join(&self, topics: Vec<Arc<Topic>>) -> Arc<Lookup> {
        let next = self.next.lock();
        next.topics
            .lock()
            .extend(topics.into_iter().map(|topic| ((topic.id, topic.partition_count()), topic)));
        Arc::clone(&next)
    }

    /// Sends later requests to another lookup, and returns the topics. It is repeated if a client
    /// disconnects during the lookup.
    fn close(&self, lookup: &Arc<Lookup>) -> Vec<Arc<Topic>> {
        let mut next = self.next.lock();
        if Arc::ptr_eq(&next, lookup) {
            *next = Arc::default();
        }
        lookup.topics.lock().values().cloned().collect()
    }
}

async fn look_up(broker: &Broker, topics: Vec<Arc<Topic>>) -> PartitionStates {
    let mut placements: Vec<&Placement> = topics.iter().flat_map(|it| &it.partitions).collect();
    placements.sort_unstable_by_key(|placement| placement.group);
    placements.dedup_by_key(|placement| placement.group);
    let leaders = broker.replicas().leaders(&placements, LeaderRequirement::Any).await;
    let in_sync = broker.cluster().in_sync_replicas(&placements, &leaders).await;
    PartitionStates { leaders, in_sync }
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_core::metadata::Settings;

    fn topic(id: u128) -> Arc<Topic> {
        let settings = Settings::of(BTreeMap::new());
        Arc::new(Topic { id: Uuid::from_u128(id), settings, partitions: Vec::new() })
    }

    #[test]
    fn requests_share_only_a_lookup_that_has_not_started() {
        let lookups = SharedLookups::default();
        let first = lookups.join(vec![topic(1)]);
        assert!(Arc::ptr_eq(&first, &lookups.join(vec![topic(1), topic(2)])));
        assert_eq!(lookups.close(&first), [topic(1), topic(2)]);

        let second = lookups.join(vec![topic(3)]);
        assert_eq!(lookups.close(&first), [topic(1), topic(2)]);
        lookups.join(vec![topic(4)]);
        assert_eq!(lookups.close(&second), [topic(3), topic(4)]);
    }
}
