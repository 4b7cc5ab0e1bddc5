//! Finds the records of a key in one replica, and describes conditions on keys.
//!
//! ```text
//!   indexes    which replicas of a node have an index
//!   index      the offsets of each key's hash: recent ones in memory, all others in runs
//!   recent     the entries in memory
//!   run        a sorted file of such entries
//!   select     cuts the wanted records out of a batch
//!   condition  versions, and the preconditions of writes
//!   locks      keeps conditional writes of one key from overlapping
//! ```
//!
//! An index is a cache of the committed log, and may be deleted at any time.
//!
//! Invariants:
//! - An index has an entry for every record with a key in the offsets that it covers. It may have
//!   others, so each entry is confirmed against the log.
//! - A lookup uses an index only for offsets that it covers.

mod condition;
mod files;
mod index;
mod indexes;
mod locks;
mod recent;
mod run;
mod select;

pub use condition::{
    CONDITIONS_MAX, Expected, KEY_BYTES_MAX, KeyCondition, KeyPlacement, KeyVersion, quote_key,
};
pub(crate) use index::{KeyIndex, StoredRun};
pub use indexes::KeyIndexes;
pub(crate) use locks::KeyLock;
pub(crate) use run::Access;
pub use select::{KeyRecord, KeySelector, Order, Selection};

use crate::shared_rounds::SharedRounds;
use locks::KeyLocks;
use parking_lot::Mutex;
use std::sync::Arc;

/// A replica's state for requests by key. None of it is replicated.
#[derive(Default)]
pub struct KeyState {
    pub(crate) index: Mutex<Option<Arc<KeyIndex>>>,
    /// The index that is being built to replace one with many compacted records.
    pub(crate) replacement: Mutex<Option<Arc<KeyIndex>>>,
    /// Held while the index is opened or discarded.
    pub(crate) opening: tokio::sync::Mutex<()>,
    pub(crate) locks: Arc<KeyLocks>,
    pub(crate) confirmations: SharedRounds,
}
