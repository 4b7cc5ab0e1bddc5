//! Serves queries for a key on the leaders of its topic's partitions.

use super::{Fetch, Fetched, Replicas};
use crate::routing::{
    Call, Message, NotServed, Reports, RetrySafety, Serve, Target, plain_messages,
    reject_trailing_bytes,
};
use bytes::Bytes;
use protocol::batch::{BatchError, RecordBatch};
use raft::{GroupId, LeaderClaim};
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::join_all;
use server_core::partition::{
    Freshness, KeyError, KeyPage, KeyQuery, LogEnds, Partition, PartitionKeys,
};
use server_core::record_keys::{KeyRecord, quote_key};
use server_core::tasks::boxed;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for an index, or for a transaction that has written its key.
pub(crate) const KEY_WAIT_MAX: Duration = Duration::from_secs(5);
/// How much earlier than its caller a leader stops waiting, so that the caller learns the cause.
const REPLY_TIME: Duration = Duration::from_millis(100);

/// How the caller learns that a partition's leader has not been deposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Confirmation {
    /// The leader checks its lease, which is not linearizable.
    Lease,
    /// The leader waits for a round of heartbeats.
    Heartbeats,
    /// The leader returns a claim, which the caller confirms from the reports of the brokers.
    Claim,
}

/// What the result of a query is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    Read,
    /// The result chooses the partition for a write; see [`PartitionKeys::locate`].
    Write,
    /// The result saves a search from scanning. The query starts no index, because building one
    /// costs as much as the scan, and maintaining it slows the topic's writers for a week.
    Search,
}

/// Runs a query in the called partition, and in those others that its leader leads too.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct QueryKey {
    pub query: KeyQuery,
    pub purpose: Purpose,
    pub(crate) confirmation: Confirmation,
    pub others: Vec<(GroupId, Confirmation)>,
    /// The groups on which the broker reports.
    pub reported: Vec<GroupId>,
}

/// A page, with the claim on which it depends.
type ClaimedPage = (KeyPage, Option<LeaderClaim>);

#[derive(Serialize, Deserialize)]
pub struct KeyPages {
    /// The result for the called partition and then for each other one, unless another broker
    /// leads it.
    pub pages: Vec<Option<Result<ClaimedPage, Error>>>,
    pub reports: Reports,
}

plain_messages!(QueryKey);

impl Call for QueryKey {
    type Reply = KeyPages;
    const KIND: u8 = 125;

    fn retry_safety(&self) -> RetrySafety {
        RetrySafety::Safe
    }

    fn is_cancellable(&self) -> bool {
        true
    }
}

impl Message for KeyPages {
    type Control = Self;

    fn into_parts(self) -> (Self::Control, Vec<RecordBatch>) {
        let records = self.pages.iter().flatten().flatten().flat_map(|(page, _)| &page.records);
        let batches = records.filter_map(|record| record.batch().ok()).collect();
        (self, batches)
    }

    fn from_parts(mut reply: Self, rest: Bytes) -> io::Result<Self> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let batches =
            if rest.is_empty() { Ok(Vec::new()) } else { RecordBatch::split_stored(rest) };
        let mut batches = batches.map_err(invalid)?.into_iter().map(RecordBatch::into_bytes);
        let pages = reply.pages.iter_mut().flatten().flatten();
        for record in pages.flat_map(|(page, _)| &mut page.records) {
            record.bytes = batches.next().ok_or(io::ErrorKind::InvalidData)?;
        }
        reject_trailing_bytes(&batches.next().unwrap_or_default())?;
        Ok(reply)
    }
}

impl Serve<QueryKey> for Replicas {
    async fn serve(
        &self,
        target: &Target,
        call: QueryKey,
        deadline: Instant,
    ) -> Result<KeyPages, NotServed> {
        let keys = self.keys_of(self.partition(target)?.0);
        let until = key_wait_deadline(deadline);
        let own = self.query_local(keys, &call, call.confirmation, until);
        let others = join_all(call.others.iter().map(async |(group, confirmation)| {
            let keys = self.keys_of(self.local_replica(*group)?);
            let error = match self.query_local(keys, &call, *confirmation, until).await {
                Ok(page) => return Some(Ok(page)),
                Err(error) => error,
            };
            let name = self.router.name_of(*group);
            match self.key_error(&Target { group: *group, name, candidates: Vec::new() }, error) {
                NotServed::Failed(error) => Some(Err(error)),
                NotServed::NotLeader { .. } | NotServed::Removed(_) => None,
            }
        }));
        let (own, others) = futures::try_join!(Box::pin(own), async { Ok(others.await) })
            .map_err(|error| self.key_error(target, error))?;
        let pages = std::iter::once(Some(Ok(own))).chain(others).collect();
        Ok(KeyPages { pages, reports: self.router.report(&call.reported, until).await })
    }
}

impl Replicas {
    /// Returns the first committed records of a key among `offsets`, which must be stable. Returns
    /// `None` if the caller has to scan: the partition has no index, or lacks the first offset.
    #[boxed]
    pub(crate) async fn read_indexed(
        &self,
        fetch: &Fetch,
        key: Bytes,
        offsets: Range<u64>,
    ) -> Option<Fetched> {
        let target = self.router.partition(&fetch.topic, fetch.partition).ok()?;
        let from = offsets.start;
        let call = QueryKey {
            query: KeyQuery::oldest(key, offsets),
            purpose: Purpose::Search,
            confirmation: Confirmation::Lease,
            others: Vec::new(),
            reported: Vec::new(),
        };
        let deadline = Instant::now() + KEY_WAIT_MAX;
        let mut reply = self.router.route(self, &target, call, deadline).await.ok()?;
        let (page, _) = reply.pages.pop()??.ok()?;
        let is_usable = page.ends.log_start <= from && from < page.remaining.start;
        is_usable.then(|| page_of(from..page.remaining.start, &page.records, page.ends).ok())?
    }

    async fn query_local(
        &self,
        keys: PartitionKeys,
        call: &QueryKey,
        confirmation: Confirmation,
        deadline: Instant,
    ) -> Result<ClaimedPage, KeyError> {
        let claim = match confirmation {
            Confirmation::Lease => keys.confirm(Freshness::Leader, deadline).await.map(|()| None),
            Confirmation::Heartbeats => {
                keys.confirm(Freshness::Linearizable, deadline).await.map(|()| None)
            }
            Confirmation::Claim => keys.claim(deadline).await.map(Some),
        }?;
        let page = match call.purpose {
            Purpose::Write => Box::pin(keys.locate(&call.query, deadline)).await,
            Purpose::Search if !keys.has_index() => Err(KeyError::Building(0)),
            Purpose::Read | Purpose::Search => keys.query(&call.query, |_| true, deadline).await,
        }?;
        Ok((page, claim))
    }

    pub(crate) fn keys_of(&self, partition: Partition) -> PartitionKeys {
        PartitionKeys::new(partition, Arc::clone(&self.key_indexes))
    }

    pub(super) fn key_error(&self, target: &Target, error: KeyError) -> NotServed {
        let reason = match error {
            KeyError::Read(error) => return self.router.read_error(target, error),
            KeyError::Index(reason) => format!("the index of keys has failed: {reason}"),
            KeyError::Building(percent) => {
                format!("the index of keys is being built ({percent} %)")
            }
        };
        Error::new(ErrorKind::NotReady, format!("{}: {reason}", target.name)).into()
    }
}

/// Returns the page of the records that were selected among `offsets`. It ends with a hole if its
/// last record is not the last one examined.
pub(crate) fn page_of(
    offsets: Range<u64>,
    records: &[KeyRecord],
    tail: LogEnds,
) -> Result<Fetched, BatchError> {
    let mut batches = records.iter().map(KeyRecord::batch).collect::<Result<Vec<_>, _>>()?;
    if records.last().map_or(offsets.start, |last| last.offset + 1) < offsets.end {
        batches.push(RecordBatch::hole(offsets.end.cast_signed() - 1, 1));
    }
    Ok(Fetched { from: offsets.start, batches, tail })
}

/// Returns until when a leader waits for a key, given the deadline of its call.
pub(super) fn key_wait_deadline(deadline: Instant) -> Instant {
    deadline.checked_sub(REPLY_TIME).unwrap_or(deadline).min(Instant::now() + KEY_WAIT_MAX)
}

/// Returns the error for a key whose transaction has not ended in time.
pub(crate) fn undecided_key(place: &str, key: &[u8]) -> Error {
    let message = format!("{place}: key {} is part of an open transaction", quote_key(key));
    Error::new(ErrorKind::UndecidedKey, message)
}
