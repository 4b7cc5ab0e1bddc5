//! The memory usage of a node's caches and bounded queues.

/// The memory usage of one cache or bounded queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryPart {
    /// The name of the component, which is used as a metric label.
    pub name: &'static str,
    /// The current usage in bytes. If the exact size is unknown, it is the number of entries times
    /// an estimated entry size.
    pub bytes: u64,
    /// The maximum usage in bytes, if the component has its own limit.
    pub limit: Option<u64>,
}

impl MemoryPart {
    /// Creates the usage report of a component with a byte limit.
    pub fn new(name: &'static str, bytes: usize, limit: usize) -> Self {
        Self { limit: Some(to_u64(limit)), ..Self::without_limit(name, bytes) }
    }

    /// Creates the usage report of a component that is bounded by something other than a byte
    /// limit.
    pub fn without_limit(name: &'static str, bytes: usize) -> Self {
        Self { name, bytes: to_u64(bytes), limit: None }
    }
}

/// The limits of a store's caches and queues other than the tail cache, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreMemory {
    /// The page cache of each sled database.
    pub database_cache: usize,
    /// The indexes of the open sealed segments.
    pub sealed_indexes: usize,
    /// The payload that may wait for the disk. Beyond it, appends block. This is backpressure of
    /// last resort: higher layers should reject writes earlier, based on
    /// [`crate::Counters::queue_bytes`].
    pub write_queue: usize,
}

impl StoreMemory {
    /// The limits with ample memory. The queue holds about one second of writes on a fast disk.
    pub const MAX: Self =
        Self { database_cache: 64 << 20, sealed_indexes: 128 << 20, write_queue: 256 << 20 };
}

fn to_u64(bytes: usize) -> u64 {
    u64::try_from(bytes).unwrap_or(u64::MAX)
}
