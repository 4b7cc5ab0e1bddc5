//! A partition.

#[doc(hidden)]
pub use crate::compat::partition::*;
pub use server_core::compat::partition::{Partition, PartitionReadError, ReplicatedState};
pub use server_core::partition::{
    AbortedTransaction, BatchAppend, Command, EpochEnd, FetchFrom, Freshness, LogEnds,
    OPEN_TRANSACTIONS_MAX, OpenTransaction, PartitionFetchParams, PartitionFetchResult,
    PartitionMachine, PartitionRead, PartitionTransactions, Receipt, StableEnds, is_durable,
};
