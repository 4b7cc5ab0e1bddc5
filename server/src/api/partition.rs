//! A partition.

pub use server_core::partition::{
    AbortedTransaction, BatchAppend, Command, EpochEnd, FetchFrom, Freshness, LogEnds,
    OPEN_TRANSACTIONS_MAX, OpenTransaction, PartitionFetchParams, PartitionFetchResult,
    PartitionMachine, PartitionRead, PartitionTransactions, Receipt, StableEnds, is_durable,
};
