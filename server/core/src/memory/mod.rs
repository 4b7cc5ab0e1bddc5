//! The memory of a node.
//!
//! ```text
//!   budgets        the limit, and the size of every cache and buffer that follows from it
//!   reads          the turns in which reads get memory
//!   decompression  the memory of batches while their records are examined
//!   index_budget   the share of each index of record keys
//! ```

mod budgets;
pub mod decompression;
mod index_budget;
mod reads;

pub use budgets::{LimitSource, MemoryBudgets, MemoryLimit, REPLICA_BYTES};
pub use index_budget::IndexBudget;
pub use reads::{ReadMemory, attach, memory_of};

use crate::client_limits::MemoryPool;
use crate::idempotency_archive::IndexMemory;
use std::sync::Arc;
use storage::MemoryPart;
use thread_safe::ThreadSafe;

/// The budgets of a node, and the pools that both protocols share.
#[derive(Debug, ThreadSafe)]
pub struct NodeMemory {
    pub budgets: MemoryBudgets,
    /// The requests of clients, from their first byte until they are processed.
    pub incoming: MemoryPool,
    /// The records for clients, from their read until they are sent.
    pub outgoing: MemoryPool,
    pub reads: Arc<ReadMemory>,
    pub key_indexes: IndexMemory,
    pub record_keys: Arc<IndexBudget>,
}

impl NodeMemory {
    pub fn new(budgets: MemoryBudgets) -> Self {
        decompression::set_limit(budgets.decompression - budgets.unfinished_batches());
        let incoming = MemoryPool::new(budgets.incoming, "all requests (see memory-limit-bytes)");
        let outgoing = MemoryPool::new(budgets.outgoing, "all responses (see memory-limit-bytes)");
        let reads = Arc::new(ReadMemory::new(&outgoing, budgets.reads));
        let key_indexes = IndexMemory::new(budgets.key_indexes);
        let record_keys = Arc::new(IndexBudget::new(budgets.record_keys));
        Self { budgets, incoming, outgoing, reads, key_indexes, record_keys }
    }

    pub fn parts(&self) -> [MemoryPart; 4] {
        [
            self.reads.usage(),
            decompression::usage(),
            self.key_indexes.usage(),
            self.record_keys.usage(),
        ]
    }
}
