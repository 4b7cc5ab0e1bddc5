//! The most recent committed HTTP requests that had an `Idempotency-Key`.

use super::apply_limits::{BATCH_BYTES, BATCHES_BYTES_MAX, REQUEST_KEYS_MAX};
use super::command::IdempotencyKey;
use crate::error::{Error, ErrorKind};
use crate::idempotency_archive::{HEADROOM_KEYS, RUN_KEYS};
use crate::invariants::{CheckResult, Violation, ensure};
use protocol::api::AppendedBatch;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};

/// An upper bound on the encoded size of a key without its batches.
const KEY_BYTES: usize = 56;
/// An upper bound on the encoded size of [`Receipts`].
pub(super) const RECEIPTS_BYTES_MAX: usize = REQUEST_KEYS_MAX * KEY_BYTES + BATCHES_BYTES_MAX;

/// The keys of committed requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Receipts {
    by_key: BTreeMap<u128, Receipt>,
    /// The keys of `by_key`, oldest first.
    order: VecDeque<u128>,
    /// The number of keys at the front of `order` that have lost their batches.
    stripped: usize,
    batches_bytes: usize,
    /// The number of keys at the front of `order` that are in the archive. A checkpoint stores it
    /// separately.
    #[serde(skip)]
    pub(super) archived: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Receipt {
    fingerprint: u64,
    pub(super) batches: Option<Vec<AppendedBatch>>,
}

impl Receipts {
    /// Returns the receipt of a committed request, or an error if the key belongs to another
    /// request.
    pub(super) fn get(&self, key: IdempotencyKey) -> Result<Option<&Receipt>, Error> {
        match self.by_key.get(&key.key) {
            Some(receipt) if receipt.fingerprint != key.fingerprint => Err(key_reused()),
            receipt => Ok(receipt),
        }
    }

    /// Adds a key that is not present.
    pub(super) fn insert(&mut self, key: IdempotencyKey, batches: Vec<AppendedBatch>) {
        self.batches_bytes += bytes_of(&batches);
        self.by_key
            .insert(key.key, Receipt { fingerprint: key.fingerprint, batches: Some(batches) });
        self.order.push_back(key.key);
        while self.batches_bytes > BATCHES_BYTES_MAX && self.strip_oldest() {}
        if self.order.len() > REQUEST_KEYS_MAX {
            if self.stripped == 0 {
                self.strip_oldest();
            }
            self.order.pop_front().and_then(|oldest| self.by_key.remove(&oldest));
            self.stripped -= 1;
            self.archived = self.archived.saturating_sub(1);
        }
    }

    /// Returns how many keys can be added before one is evicted that is not archived.
    pub(super) fn headroom(&self) -> usize {
        REQUEST_KEYS_MAX + self.archived - self.order.len()
    }

    /// Returns the oldest keys that are not archived, or nothing if there is enough headroom.
    pub(super) fn due_run(&self) -> Vec<IdempotencyKey> {
        if self.headroom() >= HEADROOM_KEYS {
            return Vec::new();
        }
        let keys = self.order.iter().skip(self.archived).take(RUN_KEYS);
        let with_fingerprint =
            |&key| Some(IdempotencyKey { key, fingerprint: self.by_key.get(&key)?.fingerprint });
        keys.filter_map(with_fingerprint).collect()
    }

    /// Records that a result of [`Self::due_run`] is in the archive.
    pub(super) fn mark_archived(&mut self, run: &[IdempotencyKey]) {
        for key in run {
            self.archived += usize::from(self.order.get(self.archived) == Some(&key.key));
        }
    }

    pub(super) fn encoded_bytes_max(&self) -> usize {
        self.order.len() * KEY_BYTES + self.batches_bytes
    }

    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    /// Returns the first violated invariant, if there is one.
    pub(super) fn check_invariants(&self) -> CheckResult {
        self.check_totals()?;
        let mut bytes = 0;
        for (position, key) in self.order.iter().enumerate() {
            let receipt = self
                .by_key
                .get(key)
                .ok_or_else(|| Violation::new(format!("key {key} has no receipt")))?;
            ensure!(
                receipt.batches.is_none() == (position < self.stripped),
                "the receipt of key {key} keeps or loses its batches out of order"
            );
            bytes += receipt.batches.as_deref().map_or(0, bytes_of);
        }
        let counted = self.batches_bytes;
        ensure!(counted == bytes, "the receipts count {counted} bytes instead of {bytes}");
        Ok(())
    }

    /// Checks the invariants that take constant time.
    pub(super) fn check_totals(&self) -> CheckResult {
        let keys = self.order.len();
        let receipts = self.by_key.len();
        ensure!(keys == receipts, "{keys} committed requests have {receipts} receipts");
        ensure!(keys <= REQUEST_KEYS_MAX, "the coordinator remembers {keys} keys");
        ensure!(self.archived <= keys, "{} of {keys} keys count as archived", self.archived);
        let bytes = self.batches_bytes;
        ensure!(bytes <= BATCHES_BYTES_MAX, "the batches of the receipts take {bytes} bytes");
        Ok(())
    }

    /// Removes the batches of the oldest key that has some. Returns whether there was such a key.
    fn strip_oldest(&mut self) -> bool {
        let receipt = self.order.get(self.stripped).and_then(|key| self.by_key.get_mut(key));
        let Some(receipt) = receipt else { return false };
        self.batches_bytes -= bytes_of(&receipt.batches.take().unwrap_or_default());
        self.stripped += 1;
        true
    }
}

/// Returns an upper bound on the encoded size of `batches`.
fn bytes_of(batches: &[AppendedBatch]) -> usize {
    batches.iter().map(|batch| batch.topic.len() + BATCH_BYTES).sum()
}

/// Returns the error for a key that belongs to another request.
pub fn key_reused() -> Error {
    let message = "the Idempotency-Key was already used for a transaction with a different body";
    Error::new(ErrorKind::KeyReused, message)
}
