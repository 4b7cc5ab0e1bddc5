//! Serves queries for a key on the leaders of its topic's partitions.

use super::Replicas;
use crate::routing::{
    Call, Message, NotServed, RetrySafety, Serve, Target, plain_messages, reject_trailing_bytes,
};
use bytes::Bytes;
use protocol::batch::RecordBatch;
use raft::GroupId;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::join_all;
use server_core::partition::{Freshness, KeyError, KeyPage, KeyQuery, Partition, PartitionKeys};
use server_core::record_keys::quote_key;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for an index, or for a transaction that has written its key.
pub(crate) const KEY_WAIT_MAX: Duration = Duration::from_secs(5);
/// How much earlier than its caller a leader stops waiting, so that the caller learns the cause.
const REPLY_TIME: Duration = Duration::from_millis(100);

/// Runs a query in the called partition, and in those others that its leader leads too.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct QueryKey {
    pub(crate) query: KeyQuery,
    pub(crate) freshness: Freshness,
    /// Whether the query chooses the partition for a write; see [`PartitionKeys::locate`].
    pub(crate) locates: bool,
    pub(crate) others: Vec<GroupId>,
}

/// The result for the called partition and then for each other one, unless another broker leads it.
pub(crate) struct KeyPages(pub(crate) Vec<Option<Result<KeyPage, Error>>>);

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
    type Control = Vec<Option<Result<KeyPage, Error>>>;

    fn into_parts(self) -> (Self::Control, Vec<RecordBatch>) {
        let records = self.0.iter().flatten().flatten().flat_map(|page| &page.records);
        let batches = records.filter_map(|record| record.batch().ok()).collect();
        (self.0, batches)
    }

    fn from_parts(mut pages: Self::Control, rest: Bytes) -> io::Result<Self> {
        let invalid = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let batches =
            if rest.is_empty() { Ok(Vec::new()) } else { RecordBatch::split_stored(rest) };
        let mut batches = batches.map_err(invalid)?.into_iter().map(RecordBatch::into_bytes);
        for record in pages.iter_mut().flatten().flatten().flat_map(|page| &mut page.records) {
            record.bytes = batches.next().ok_or(io::ErrorKind::InvalidData)?;
        }
        reject_trailing_bytes(&batches.next().unwrap_or_default())?;
        Ok(Self(pages))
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
        let own = self.query_local(keys, &call, until);
        let others = join_all(call.others.iter().map(async |group| {
            let keys = self.keys_of(self.local_replica(*group)?);
            let error = match self.query_local(keys, &call, until).await {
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
        Ok(KeyPages(std::iter::once(Some(Ok(own))).chain(others).collect()))
    }
}

impl Replicas {
    async fn query_local(
        &self,
        keys: PartitionKeys,
        call: &QueryKey,
        deadline: Instant,
    ) -> Result<KeyPage, KeyError> {
        if call.locates {
            return Box::pin(keys.locate(&call.query, deadline)).await;
        }
        keys.confirm(call.freshness, deadline).await?;
        keys.query(&call.query, |_| true, deadline).await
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

/// Returns until when a leader waits for a key, given the deadline of its call.
pub(super) fn key_wait_deadline(deadline: Instant) -> Instant {
    deadline.checked_sub(REPLY_TIME).unwrap_or(deadline).min(Instant::now() + KEY_WAIT_MAX)
}

/// Returns the error for a key whose transaction has not ended in time.
pub(crate) fn undecided_key(place: &str, key: &[u8]) -> Error {
    let message = format!("{place}: key {} is part of an open transaction", quote_key(key));
    Error::new(ErrorKind::UndecidedKey, message)
}
