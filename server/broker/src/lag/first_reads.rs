//! The requests that show where a Kafka consumer has started in a partition.
//!
//! A consumer does not tell its group where it starts, and a fetch names no group. But it asks for
//! the group's offset just before its first fetch, with the same client id and from the same host.

use parking_lot::Mutex;
use raft::GroupId;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// The maximum number of first requests that a node remembers. The oldest is dropped.
const FIRST_READS_MAX: usize = 50_000;
/// How long a first request is remembered, which covers many samples of the lag.
const FIRST_READ_AGE_MAX: Duration = Duration::from_mins(2);
/// The number of partitions at which a connection forgets which of them it has fetched from.
const CONNECTION_PARTITIONS_MAX: usize = 50_000;
/// The length to which the coordinator keeps every client id.
const CLIENT_ID_BYTES_MAX: usize = 100;
/// The error in comparing the ages that two brokers report.
const AGE_TOLERANCE: Duration = Duration::from_millis(250);
/// First fetches that are closer together than this are indistinguishable.
const AMBIGUITY: Duration = Duration::from_secs(1);

/// A digest of a partition and some names, whose size does not depend on what clients send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Key(pub(super) [u8; 8]);

impl Key {
    fn new(partition: GroupId, names: &[&str]) -> Self {
        let digest = Sha256::new().chain_update(partition.get().to_be_bytes());
        let digest =
            names.iter().fold(digest, |sum, name| sum.chain_update(name).chain_update([0]));
        Self(*digest.finalize().first_chunk().expect("a digest has 32 bytes"))
    }

    pub(super) fn of_fetch(partition: GroupId, client_id: &str, host: &str) -> Self {
        Self::new(partition, &["fetch", shorten(client_id), host])
    }

    pub(super) fn of_lookup(partition: GroupId, group: &str, client_id: &str, host: &str) -> Self {
        Self::new(partition, &["lookup", group, shorten(client_id), host])
    }
}

fn shorten(client_id: &str) -> &str {
    &client_id[..client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX)]
}

/// The keys of one member in one partition.
#[derive(Debug, Clone, Copy)]
pub struct MemberKeys {
    pub start: Key,
    pub lookup: Key,
    pub fetch: Key,
}

impl MemberKeys {
    pub fn new(
        partition: GroupId,
        group: &str,
        member_id: &str,
        client_id: &str,
        host: &str,
    ) -> Self {
        Self {
            start: Key::new(partition, &["start", group, member_id]),
            lookup: Key::of_lookup(partition, group, client_id, host),
            fetch: Key::of_fetch(partition, client_id, host),
        }
    }
}

/// A first fetch, or a lookup that found no committed offset.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct FirstRead {
    /// An age does not depend on the clock of the broker that reports it.
    age: Duration,
    /// The offset of a fetch.
    offset: u64,
}

/// The recent first requests at this node, oldest first.
#[derive(Debug, Default)]
pub(super) struct FirstReads(VecDeque<(Key, Instant, u64)>);

impl FirstReads {
    pub(super) fn record(&mut self, key: Key, offset: u64) {
        if self.0.len() >= FIRST_READS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((key, Instant::now(), offset));
    }

    pub(super) fn expire(&mut self) {
        self.0.drain(..self.0.partition_point(|(_, at, _)| at.elapsed() > FIRST_READ_AGE_MAX));
    }

    pub(super) fn find(&self, keys: &BTreeSet<Key>) -> Vec<(Key, FirstRead)> {
        let now = Instant::now();
        let found = self.0.iter().filter(|(key, ..)| keys.contains(key));
        found.map(|&(key, at, offset)| (key, FirstRead { age: now - at, offset })).collect()
    }
}

/// The partitions that one Kafka connection has fetched from, and when it first did.
#[derive(Debug, Default)]
pub struct ConnectionReads(Mutex<BTreeMap<GroupId, Instant>>);

impl ConnectionReads {
    /// Records a fetch, and returns whether it is a first one.
    pub fn insert(&self, partition: GroupId) -> bool {
        let mut fetched = self.0.lock();
        if fetched.contains_key(&partition) {
            return false;
        }
        if fetched.len() >= CONNECTION_PARTITIONS_MAX {
            fetched.clear();
        }
        fetched.insert(partition, Instant::now());
        true
    }

    /// Makes the next fetch a first one. A consumer that rejoins its group keeps its connections,
    /// and only its `ListOffsets` request shows that it starts again.
    pub fn restart(&self, partition: GroupId) {
        let mut fetched = self.0.lock();
        if fetched.get(&partition).is_some_and(|at| at.elapsed() > AMBIGUITY) {
            fetched.remove(&partition);
        }
    }
}

/// Returns the offset of the first fetch after the latest lookup that a fetch has followed.
///
/// Consumers of several groups may share a host and a client id. If they start together, the
/// highest offset counts for all of them, so that none is charged with records that it has skipped.
pub(super) fn first_offset(lookups: &[FirstRead], fetches: &[FirstRead]) -> Option<u64> {
    let fetch_ages = || fetches.iter().map(|fetch| fetch.age);
    let latest_fetch = fetch_ages().min()?;
    let lookup_ages = lookups.iter().map(|lookup| lookup.age.saturating_add(AGE_TOLERANCE));
    let lookup = lookup_ages.filter(|age| *age >= latest_fetch).min()?;
    let first = fetch_ages().filter(|age| *age <= lookup).max()?;
    // Return `None` until the first fetch is `AMBIGUITY` old, because more candidates can arrive
    // until then.
    let candidates = first.checked_sub(AMBIGUITY)?..=first;
    fetches.iter().filter(|fetch| candidates.contains(&fetch.age)).map(|fetch| fetch.offset).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_starts_at_the_fetch_that_follows_its_lookup() {
        let read = |(ms, offset)| FirstRead { age: Duration::from_millis(ms), offset };
        for (case, lookups, fetches, expected) in [
            ("alone", vec![9000], vec![(8900, 5)], Some(5)),
            ("paused", vec![9000], vec![], None),
            ("a reader outside the group", vec![], vec![(8900, 5)], None),
            ("an earlier reader", vec![5000], vec![(8900, 5)], None),
            ("between two readers", vec![6000], vec![(9000, 7), (5900, 0), (2000, 9)], Some(0)),
            ("two start together", vec![9000], vec![(8900, 0), (8500, 7)], Some(7)),
            ("another may still start", vec![600], vec![(500, 0)], None),
            ("restarted", vec![9000, 4000], vec![(8900, 2), (3900, 6)], Some(6)),
            ("asks again later", vec![9000, 4000], vec![(8900, 2)], Some(2)),
            ("the leader responds late", vec![9000], vec![(9100, 5)], Some(5)),
        ] {
            let lookups: Vec<_> = lookups.into_iter().map(|ms| read((ms, 0))).collect();
            let fetches: Vec<_> = fetches.into_iter().map(read).collect();
            assert_eq!(first_offset(&lookups, &fetches), expected, "{case}");
        }
    }
}
