//! The parameters of a generated history.

/// The workload of the model's clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Sends, assignments and polls, and operations on topics and settings.
    Log,
    /// The `Log` workload with idempotent producers.
    Idempotent,
    /// Sends, and polls by the members of one group.
    Group,
    /// The `Log` workload on a compacted topic.
    Compacted,
}

/// The parameters of a generated history.
#[derive(Clone, Copy, Debug)]
pub struct ModelConfig {
    /// The seed for all random choices.
    pub seed: u64,
    /// The number of operations.
    pub operations: u64,
    /// The number of partitions.
    pub keys: u32,
    /// The number of concurrent clients.
    pub clients: usize,
    /// The workload of the clients.
    pub workload: Workload,
    /// The number of operations between two faults, or 0 for no faults.
    pub fault_every: u64,
    /// How many replicas are read at the end.
    pub replicas: u32,
}
