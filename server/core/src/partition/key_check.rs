//! Checks the conditions of an append on its partition's leader.
//!
//! ```text
//!   look up the keys ──► lock them ──► recognize a retry ──► append lock ──► check the log tail
//! ```
//!
//! The first lookups may wait for the index, the disk or a transaction, and hold nothing. The last
//! ones run while other writers wait, and examine only the records that have arrived since. They
//! follow the check for a retry, so a retry never conflicts with its own first attempt.

use super::PartitionReadError;
use super::key_indexing::{KeyError, PartitionKeys};
use super::key_reads::{KeyPage, KeyQuery};
use crate::record_keys::{KeyCondition, KeyLock, KeyVersion};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raft::Condition;
use std::fmt;
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

/// The conditions of one attempt to append a batch.
pub struct KeyCheck {
    keys: PartitionKeys,
    /// The id of the topic, and the number of the partition.
    place: (Uuid, u32),
    conditions: Vec<(KeyCondition, Newest)>,
    lock: Arc<KeyLock>,
    refusal: Mutex<Option<KeyRefusal>>,
}

/// Why a conditional batch was not appended.
#[derive(Debug, Clone)]
pub enum KeyRefusal {
    /// The condition on this key does not hold. It is certain once leadership is confirmed.
    Mismatch {
        key: Bytes,
        current: Option<KeyVersion>,
    },
    /// The newest record of this key is in an open transaction.
    Undecided(Bytes),
    Failed(KeyError),
}

/// The newest record of a key below an offset.
#[derive(Clone, Copy)]
struct Newest {
    below: u64,
    /// Its offset, and whether it is a tombstone.
    record: Option<(u64, bool)>,
}

impl Newest {
    /// Nothing has been examined.
    const UNKNOWN: Self = Self { below: 0, record: None };

    /// Adds the result of a lookup in the later offsets, unless that is undecided.
    fn after(self, page: &KeyPage) -> Option<Self> {
        let record = page.records.first().map(|it| (it.offset, it.is_tombstone)).or(self.record);
        page.awaited_producer()
            .is_none()
            .then_some(Self { below: page.ends.high_watermark, record })
    }
}

impl PartitionKeys {
    /// Prepares the conditions for a batch of `producer`, and waits until `deadline` at most.
    pub async fn prepare_check(
        self,
        place: (Uuid, u32),
        conditions: &[KeyCondition],
        producer: i64,
        deadline: Instant,
    ) -> Result<KeyCheck, KeyError> {
        let mut prepared = Vec::with_capacity(conditions.len());
        for condition in conditions {
            let query = KeyQuery::newest(condition.key.clone());
            let page = self.query(&query, |other| other != producer, deadline).await?;
            let newest = Newest::UNKNOWN.after(&page).unwrap_or(Newest::UNKNOWN);
            prepared.push((condition.clone(), newest));
        }
        let keys = conditions.iter().map(|it| it.key.clone()).collect();
        let lock = timeout_at(deadline, self.partition.state.keys.locks.lock(keys)).await;
        let lock = Arc::new(lock.map_err(|_elapsed| PartitionReadError::TimedOut)?);
        Ok(KeyCheck { keys: self, place, conditions: prepared, lock, refusal: Mutex::default() })
    }
}

impl KeyCheck {
    /// Returns why the batch was not appended, if its conditions are the reason.
    pub fn take_refusal(&self) -> Option<KeyRefusal> {
        self.refusal.lock().take()
    }

    async fn evaluate(&self) -> Result<(), KeyRefusal> {
        let (topic, partition) = self.place;
        for (KeyCondition { key, expected, .. }, known) in &self.conditions {
            let query =
                KeyQuery { offsets: known.below..u64::MAX, ..KeyQuery::newest(key.clone()) };
            let page = self.keys.read_page(&query).await.map_err(KeyRefusal::Failed)?;
            let newest = known.after(&page).ok_or_else(|| KeyRefusal::Undecided(key.clone()))?;
            let newest = newest.record.map(|(offset, is_tombstone)| {
                (KeyVersion::new(topic, partition, offset), is_tombstone)
            });
            if !expected.holds(newest) {
                let current = newest.map(|(version, _)| version);
                return Err(KeyRefusal::Mismatch { key: key.clone(), current });
            }
        }
        Ok(())
    }
}

impl Condition for KeyCheck {
    fn check(&self) -> BoxFuture<'_, Option<Arc<dyn Send + Sync>>> {
        Box::pin(async {
            let refusal = self.evaluate().await.err();
            let guard: Arc<dyn Send + Sync> = Arc::<KeyLock>::clone(&self.lock);
            let guard = refusal.is_none().then_some(guard);
            *self.refusal.lock() = refusal;
            guard
        })
    }
}

impl fmt::Debug for KeyCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyCheck").finish_non_exhaustive()
    }
}
