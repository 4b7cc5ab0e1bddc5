//! Finds out where members without a commit have started, and tells every broker, so that the
//! answer outlives the coordinator and the partition's leader.
//!
//! A start offset is not committed for the group, because the next consumer would resume there.

use super::definition::ReadStart;
use super::first_reads::{ConnectionReads, FirstRead, FirstReads, Key, MemberKeys, first_offset};
use super::start_table::{READ_STARTS_MAX, StartTable};
use crate::routing::{Call, NotServed, Router, Serve, Target, declare_call, plain_messages};
use parking_lot::Mutex;
use protocol::{PartitionId, TopicName};
use raft::GroupId;
use serde::{Deserialize, Serialize};
use server_core::fan_out::join_all;
use server_core::metadata::METADATA_GROUP;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use storage::State;
use tokio::time::Instant;

/// The timeout for another broker to respond. The next sample of the lag asks again.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

/// Requests the first requests and the start offsets that a broker has under these keys.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct GetFirstReads(BTreeSet<Key>);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KnownReads {
    reads: Vec<(Key, FirstRead)>,
    starts: Vec<(Key, ReadStart)>,
}

/// Adds start offsets to a broker's table, or confirms that they are still in use.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ShareReadStarts(Vec<(Key, ReadStart)>);

declare_call!(GetFirstReads => KnownReads, 210, Safe);

declare_call!(ShareReadStarts => (), 211, Safe);

plain_messages!(GetFirstReads, KnownReads, ShareReadStarts);

/// The offsets at which members have started in partitions without a committed offset.
pub struct ReadStarts {
    router: Arc<Router>,
    first_reads: Mutex<FirstReads>,
    table: StartTable,
}

impl ReadStarts {
    pub fn new(router: Arc<Router>, state: State) -> Self {
        Self { router, first_reads: Mutex::default(), table: StartTable::open(state) }
    }

    /// Records a Kafka client's offset lookup that found no committed offset.
    pub fn record_lookup(
        &self,
        (client_id, host): (&str, &str),
        group: &str,
        topic: &str,
        partition: PartitionId,
    ) {
        let image = self.router.image();
        if let Ok(topic) = TopicName::new(topic)
            && let Ok((_, placement)) = image.partition(&topic, partition)
        {
            let key = Key::of_lookup(placement.group, group, client_id, host);
            self.first_reads.lock().record(key, 0);
        }
    }

    /// Records a fetch of a Kafka client, if it is the connection's first in the partition.
    pub fn record_fetch(
        &self,
        (client_id, host): (&str, &str),
        connection: &ConnectionReads,
        partition: GroupId,
        offset: u64,
    ) {
        if connection.insert(partition) {
            let key = Key::of_fetch(partition, client_id, host);
            self.first_reads.lock().record(key, offset);
        }
    }

    /// Returns where a member has started, as far as this node knows.
    pub fn get(&self, member: MemberKeys) -> Option<ReadStart> {
        self.table.get(member.start)
    }

    /// Asks all brokers about the members whose first fetch this node does not know.
    pub async fn find(&self, mut members: Vec<MemberKeys>) {
        members.retain(|member| !matches!(self.get(*member), Some(ReadStart::Fetched(_))));
        members.truncate(READ_STARTS_MAX);
        if members.is_empty() {
            return;
        }
        let keys = members.iter().flat_map(|keys| [keys.start, keys.lookup, keys.fetch]).collect();
        let local = self.known(&keys);
        let mut reads: BTreeMap<Key, Vec<FirstRead>> = BTreeMap::new();
        let mut starts = Vec::new();
        for known in self.call_others(GetFirstReads(keys)).await.into_iter().chain([local]) {
            starts.extend(known.starts);
            for (key, read) in known.reads {
                reads.entry(key).or_default().push(read);
            }
        }
        starts.extend(members.iter().filter_map(|member| {
            let offset = first_offset(reads.get(&member.lookup)?, reads.get(&member.fetch)?)?;
            Some((member.start, ReadStart::Fetched(offset)))
        }));
        starts.retain(|(key, start)| self.table.get(*key).is_none_or(|known| *start < known));
        starts.sort_unstable();
        starts.dedup_by_key(|(key, _)| *key);
        self.share(starts).await;
    }

    /// Keeps `starts` on all brokers, and lets what is no longer in use expire on this one.
    pub async fn confirm(&self, starts: Vec<(MemberKeys, ReadStart)>) {
        self.first_reads.lock().expire();
        let starts = starts.into_iter().take(READ_STARTS_MAX);
        self.share(starts.map(|(member, start)| (member.start, start)).collect()).await;
    }

    async fn share(&self, starts: Vec<(Key, ReadStart)>) {
        // Send the starts to the other brokers first, so that every start that this node reports
        // survives its failure.
        if !starts.is_empty() {
            self.call_others(ShareReadStarts(starts.clone())).await;
        }
        self.table.merge(&starts).await;
    }

    fn known(&self, keys: &BTreeSet<Key>) -> KnownReads {
        let reads = self.first_reads.lock().find(keys);
        let starts = keys.iter().filter_map(|key| Some((*key, self.table.get(*key)?))).collect();
        KnownReads { reads, starts }
    }

    async fn call_others<C: Call>(&self, call: C) -> Vec<C::Reply> {
        let image = self.router.image();
        let deadline = Instant::now() + CALL_TIMEOUT;
        let others = image.brokers().map(|broker| broker.id).filter(|id| *id != self.router.id());
        let calls = others
            .map(|broker| self.router.call_broker(broker, METADATA_GROUP, call.clone(), deadline));
        join_all(calls).await.into_iter().filter_map(|reply| reply.ok()?.ok()).collect()
    }
}

impl Serve<GetFirstReads> for ReadStarts {
    async fn serve(
        &self,
        _: &Target,
        call: GetFirstReads,
        _: Instant,
    ) -> Result<KnownReads, NotServed> {
        Ok(self.known(&call.0))
    }
}

impl Serve<ShareReadStarts> for ReadStarts {
    async fn serve(&self, _: &Target, call: ShareReadStarts, _: Instant) -> Result<(), NotServed> {
        self.table.merge(&call.0).await;
        Ok(())
    }
}
