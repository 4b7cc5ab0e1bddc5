//! Reads the records of one key through the index.
//!
//! These reads do not stop at the last stable offset, because an open transaction on another key
//! must not hide an acknowledged write. They stop at a record of the key whose transaction is open.
//! Its commit may have been acknowledged already, since markers are written afterwards.

use super::key_indexing::{KeyError, PartitionKeys, on_thread};
use super::{Freshness, LogEnds, PartitionReadError};
use crate::memory::attach;
use crate::record_keys::{Access, KeyIndex, KeyRecord, KeySelector, Order, Selection};
use bytes::Bytes;
use protocol::api::Isolation;
use raft::{LeaderClaim, Term};
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use storage::planted;
use tokio::time::{Instant, timeout_at};

/// The minimum number of offsets that are taken from the index after an entry has proved stale.
const RETRY_CANDIDATES_MIN: usize = 256;

/// A read of a key's records in one partition.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KeyQuery {
    pub key: Bytes,
    pub offsets: Range<u64>,
    pub order: Order,
    pub records_max: usize,
    /// Whether records of open transactions are passed over.
    pub skips_undecided: bool,
}

/// The result of a [`KeyQuery`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct KeyPage {
    pub records: Vec<KeyRecord>,
    /// The offsets that may have further records.
    pub remaining: Range<u64>,
    /// The producer of an open transaction that has the next record.
    pub undecided: Option<i64>,
    pub ends: LogEnds,
    /// Whether the partition has never removed a record.
    pub is_complete: bool,
}

impl KeyQuery {
    /// The maximum number of records in a page of a stream or a search.
    pub const PAGE_RECORDS: usize = 1000;

    /// Returns the query for the first page of a key's records among `offsets`.
    pub fn oldest(key: Bytes, offsets: Range<u64>) -> Self {
        Self { offsets, order: Order::Oldest, records_max: Self::PAGE_RECORDS, ..Self::newest(key) }
    }

    /// Returns the query for the newest record of a key.
    pub fn newest(key: Bytes) -> Self {
        let offsets = 0..u64::MAX;
        Self { key, offsets, order: Order::Newest, records_max: 1, skips_undecided: false }
    }
}

impl KeyPage {
    /// Returns whether the result of [`KeyQuery::newest`] shows the key to be in this partition.
    pub fn has_key(&self) -> bool {
        self.records.first().is_some_and(|newest| !newest.is_stray) || self.undecided.is_some()
    }

    /// Returns the producer whose transaction must end before the query has a result.
    pub fn awaited_producer(&self) -> Option<i64> {
        self.undecided.filter(|_| self.records.is_empty())
    }
}

impl PartitionKeys {
    /// Returns the term in which this replica leads.
    pub fn leader_term(&self) -> Result<Term, PartitionReadError> {
        self.partition.leader_term()
    }

    /// Confirms that this replica leads. Concurrent linearizable requests share a round.
    pub async fn confirm(
        &self,
        freshness: Freshness,
        deadline: Instant,
    ) -> Result<(), PartitionReadError> {
        let partition = &self.partition;
        partition.leader_term()?;
        let round = async { Ok(Box::pin(partition.group.linearize(deadline)).await.map(drop)?) };
        match freshness {
            Freshness::Leader => partition.confirm_lease(deadline).await,
            Freshness::Linearizable => partition.state.keys.confirmations.confirm(round).await,
        }
    }

    /// Returns the claim by which the caller can confirm that this replica leads.
    pub async fn claim(&self, deadline: Instant) -> Result<LeaderClaim, PartitionReadError> {
        self.partition.leader_term()?;
        Ok(self.partition.group.claim(deadline).await?)
    }

    /// Runs a query on the leader, and waits for the index until `deadline`. If the first record is
    /// in an open transaction, also waits for that to end, provided that `waits_for` accepts its
    /// producer.
    pub async fn query(
        &self,
        query: &KeyQuery,
        waits_for: impl Fn(i64) -> bool,
        deadline: Instant,
    ) -> Result<KeyPage, KeyError> {
        self.partition.leader_term()?;
        self.indexes.record_use(self.partition.group.id());
        let mut watermarks = self.partition.group.watch_watermark();
        loop {
            watermarks.borrow_and_update();
            let page = timeout_at(deadline, self.read_page(query)).await;
            let page = page.map_err(|_elapsed| self.timed_out())??;
            let Some(awaited) = page.awaited_producer().filter(|it| waits_for(*it)) else {
                return Ok(page);
            };
            let first = self.partition.state.transactions.undecided().get(&awaited).copied();
            let has_ended = async {
                while watermarks.changed().await.is_ok()
                    && self.partition.state.transactions.undecided().get(&awaited) == first.as_ref()
                {
                }
            };
            if first.is_some() && timeout_at(deadline, has_ended).await.is_err() {
                return Ok(page);
            }
        }
    }

    /// Runs a query that decides where a key is written. If the partition lacks the key, it waits
    /// for a conditional write of that key in flight, which may be creating it. The caller confirms
    /// the leader.
    pub async fn locate(&self, query: &KeyQuery, deadline: Instant) -> Result<KeyPage, KeyError> {
        let locks = &self.partition.state.keys.locks;
        loop {
            // Check the lock before the read, so that a write that finishes in between is in the
            // page.
            let is_locked = locks.is_locked(&query.key);
            let page = self.query(query, |_| false, deadline).await?;
            if page.has_key() || !is_locked {
                return Ok(page);
            }
            let released = timeout_at(deadline, locks.lock(vec![query.key.clone()])).await;
            drop(released.map_err(|_elapsed| PartitionReadError::TimedOut)?);
            // The write may have ended with its term, and a later leader may have committed it.
            self.confirm(Freshness::Linearizable, deadline).await?;
        }
    }

    /// Runs a query without waiting for a transaction.
    pub(super) async fn read_page(&self, query: &KeyQuery) -> Result<KeyPage, KeyError> {
        let state = &self.partition.state;
        loop {
            let term = self.partition.leader_term()?;
            let ends = self.partition.ends_from(term, &self.partition.group.watermark()).ends;
            let mut page = self.read_below(query, ends).await?;
            // A record after `ends` may have replaced the one that was sought, which compaction or
            // retention has then removed.
            let compacted = state.compactions.lock().goal().upto.get();
            let is_overtaken = compacted > ends.high_watermark
                || (page.records.is_empty() && self.log_start() > ends.log_start);
            if !is_overtaken {
                page.ends.log_start = self.log_start();
                page.is_complete =
                    page.ends.log_start == 0 && compacted == 0 && state.discarded().is_empty();
                return Ok(page);
            }
            tokio::task::yield_now().await;
        }
    }

    async fn read_below(&self, query: &KeyQuery, ends: LogEnds) -> Result<KeyPage, KeyError> {
        // List the open transactions first. Any other has ended, so the reads below can filter it
        // if it aborted.
        let open = self.partition.state.transactions.undecided();
        let end = query.offsets.end.min(ends.high_watermark);
        let offsets = query.offsets.start.max(ends.log_start).min(end)..end;
        let mut needed = end;
        if planted!(StaleKeyIndex) {
            needed = end.saturating_sub(1);
        }
        let index = self.index_below(needed).await?;
        let selector = KeySelector::Key(query.key.clone());
        let mut selection = Selection::new(selector, offsets, query.order, query.records_max);
        let mut candidates = Vec::new().into_iter();
        let (mut undecided, mut limit) = (None, query.records_max);
        while selection.room() > 0 && !selection.remaining.is_empty() {
            let remaining = selection.remaining.clone();
            let Some(offset) = candidates.find(|offset| remaining.contains(offset)) else {
                let found = self.find(&index, query, remaining.clone(), limit).await?;
                if found.is_empty() {
                    selection.pass(remaining);
                }
                (candidates, limit) = (found.into_iter(), limit.max(RETRY_CANDIDATES_MIN));
                continue;
            };
            let count = selection.records.len();
            let read = Box::pin(self.read((offset, 1), Isolation::Committed, count == 0)).await;
            let (mut batches, mut memory) = match read {
                Err(PartitionReadError::NoMemory) if count > 0 => break,
                read => read?,
            };
            batches.truncate(1);
            let batch = batches.pop().filter(|it| it.base_offset().cast_unsigned() <= offset);
            let Some(batch) = batch else {
                selection.pass(offset..offset + 1);
                continue;
            };
            let producer = batch.producer_id();
            if batch.is_transactional() && open.get(&producer).is_some_and(|it| *it <= offset) {
                if !query.skips_undecided {
                    undecided = Some(producer);
                    break;
                }
                selection.pass(offset..offset + 1);
                continue;
            }
            selection = selection.add(vec![batch]).await?;
            // The selected records keep as much of the read's memory as they need.
            let added = selection.records.split_at_mut(count).1;
            let mut excerpts: Vec<_> = added.iter().filter_map(|it| it.batch().ok()).collect();
            memory.settle(added.iter().map(|it| it.bytes.len()).sum());
            attach(&mut excerpts, vec![memory]);
            for (record, excerpt) in added.iter_mut().zip(excerpts) {
                record.bytes = excerpt.into_bytes();
            }
        }
        let Selection { records, remaining, .. } = selection;
        Ok(KeyPage { records, remaining, undecided, ends, is_complete: false })
    }

    async fn find(
        &self,
        index: &Arc<KeyIndex>,
        query: &KeyQuery,
        offsets: Range<u64>,
        limit: usize,
    ) -> Result<Vec<u64>, KeyError> {
        let order = query.order;
        let found = match index.find((&query.key, &offsets), order, limit, Access::Cached) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let (index, key) = (Arc::clone(index), query.key.clone());
                on_thread(move || index.find((&key, &offsets), order, limit, Access::Blocking))
                    .await
            }
            found => found,
        };
        match found {
            Ok(found) => Ok(found),
            Err(error) => Err(Box::pin(self.on_failure(error)).await),
        }
    }
}
