//! The identities of transactions, which partitions and coordinators share.
//!
//! A transaction is identified by its producer id and its *serial*: the index of the entry that
//! began it in its coordinator's log. Serials grow, so a delayed message about one transaction
//! never affects the next.

mod aborted;
mod gate;

pub(crate) use aborted::AbortedSet;
pub use aborted::AbortedTransaction;
pub(crate) use gate::{Admitted, GateChange, Turn};
pub use gate::{Gate, Ticket};

use crate::error::{Error, ErrorKind};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// The maximum length of a transactional id in bytes. Replicas check it when they decode an entry,
/// so a change needs a feature level.
pub const TRANSACTIONAL_ID_BYTES_MAX: usize = 1024;
/// The prefix of the ids under which brokers run the transactions of HTTP requests.
const INTERNAL_PREFIX: &str = "__http-";

/// The name under which a producer runs transactions. A new producer with the same id fences the
/// previous one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TransactionalId(Arc<str>);

impl TransactionalId {
    /// Validates `id`, which must have 1 to 1,024 bytes and no control characters.
    pub fn new(id: &str) -> Result<Self, Error> {
        let reason = if id.is_empty() {
            "is empty".to_owned()
        } else if id.len() > TRANSACTIONAL_ID_BYTES_MAX {
            format!("has {} bytes; the limit is {TRANSACTIONAL_ID_BYTES_MAX}", id.len())
        } else if let Some(control) = id.chars().find(|c| c.is_control()) {
            format!("contains the control character {control:?}")
        } else {
            return Ok(Self(id.into()));
        };
        let truncated: String = id.chars().take(60).collect();
        Err(Error::new(
            ErrorKind::InvalidRequest,
            format!("transactional id {truncated:?} {reason}"),
        ))
    }

    /// Returns the id of one slot in a coordinator's pool for HTTP requests.
    pub(crate) fn internal(coordinator: usize, slot: usize) -> Self {
        Self(format!("{INTERNAL_PREFIX}{coordinator}-{slot}").into())
    }

    /// Returns whether the id is reserved for HTTP requests.
    pub fn is_internal(&self) -> bool {
        self.0.starts_with(INTERNAL_PREFIX)
    }

    /// Returns the number of the coordinator that owns an internal id.
    pub fn internal_coordinator(&self) -> Option<usize> {
        self.0.strip_prefix(INTERNAL_PREFIX)?.split_once('-')?.0.parse().ok()
    }

    /// Returns the id as a string slice.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TransactionalId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::borrow::Borrow<str> for TransactionalId {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for TransactionalId {
    type Error = Error;
    fn try_from(id: String) -> Result<Self, Error> {
        Self::new(&id)
    }
}

impl From<TransactionalId> for String {
    fn from(id: TransactionalId) -> Self {
        id.as_str().to_owned()
    }
}

/// A producer id and one of its epochs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ProducerEpoch {
    /// The producer id.
    pub id: i64,
    /// The epoch. A higher one fences all lower ones.
    pub epoch: i16,
}

/// The version of Kafka's transaction protocol that a request follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// The producer adds participants explicitly, and one epoch spans many transactions.
    V1,
    /// A write adds its participant, and each transaction has its own epoch (KIP-890).
    V2,
}

/// The identity of one transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TransactionKey {
    /// The id of the transaction's producer.
    pub producer_id: i64,
    /// The index of the entry that began the transaction in its coordinator's log.
    pub serial: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_transactional_id_is_rejected_with_the_reason() {
        let long = "x".repeat(TRANSACTIONAL_ID_BYTES_MAX + 1);
        for (id, reason) in [("", "is empty"), ("a\nb", "'\\n'"), (&long, "the limit is 1024")] {
            assert!(TransactionalId::new(id).unwrap_err().message.ends_with(reason));
        }
    }

    #[test]
    fn an_internal_id_names_its_coordinator() {
        assert_eq!(TransactionalId::internal(12, 3).internal_coordinator(), Some(12));
        assert_eq!(TransactionalId::new("http-12-3").unwrap().internal_coordinator(), None);
    }
}
