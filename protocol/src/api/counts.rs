//! The response type of `/v1/topics/{topic}/counts`.

use serde::{Deserialize, Serialize};

/// The number of records in a partition from an offset on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct RecordCount {
    /// The number of the partition.
    pub partition: u32,
    /// The offset from which the records were counted, or null if the partition has no leader.
    pub offset: Option<u64>,
    /// The number of records that a committed read from that offset returns, or null if the
    /// partition has no leader.
    pub records: Option<u64>,
}

impl RecordCount {
    /// Creates the count of a partition from its first offset and its records, if they are known.
    pub fn new(partition: u32, counted: Option<(u64, u64)>) -> Self {
        let (offset, records) = counted.unzip();
        Self { partition, offset, records }
    }
}

/// The numbers of records in the partitions of a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct RecordCounts {
    /// The partitions, in ascending order.
    pub partitions: Vec<RecordCount>,
}
