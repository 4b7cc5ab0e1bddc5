//! Numbers of records, which differ from numbers of offsets wherever a log has transactions or is
//! compacted.

use crate::call::Call;
use crate::{Client, Error};
use protocol::api::{Isolation, RecordCount, RecordCounts};
use protocol::{PartitionId, TopicName};

/// The maximum number of partitions that one request names, which keeps its URL short.
const STARTS_PER_REQUEST_MAX: usize = 200;

impl Client {
    /// Returns the number of records that a committed read of each partition of a topic returns.
    pub async fn count_records(&self, topic: &TopicName) -> Result<Vec<RecordCount>, Error> {
        self.counts(topic, "").await
    }

    /// Returns the number of records that a committed read of each given partition returns from the
    /// given offset.
    pub async fn count_records_from(
        &self,
        topic: &TopicName,
        starts: &[(PartitionId, u64)],
    ) -> Result<Vec<RecordCount>, Error> {
        let mut counts = Vec::with_capacity(starts.len());
        for starts in starts.chunks(STARTS_PER_REQUEST_MAX) {
            let starts: Vec<String> =
                starts.iter().map(|(partition, offset)| format!("{partition}:{offset}")).collect();
            counts.extend(self.counts(topic, &format!("?offsets={}", starts.join(","))).await?);
        }
        Ok(counts)
    }

    /// Returns the offset of the first of a partition's last `count` records, or its log start if
    /// it has fewer.
    pub async fn offset_of_last(
        &self,
        topic: &TopicName,
        partition: PartitionId,
        count: u64,
    ) -> Result<u64, Error> {
        // Counts need no permission to read the records, but describe only committed reads.
        if self.isolation() == Isolation::Committed {
            let counts = self.counts(topic, &format!("?offsets={partition}:-{count}")).await?;
            if let Some(offset) = counts.first().and_then(|count| count.offset) {
                return Ok(offset);
            }
        }
        self.first_offset_from(topic, partition, &format!("-{count}")).await
    }

    async fn counts(&self, topic: &TopicName, query: &str) -> Result<Vec<RecordCount>, Error> {
        let call = Call::get(format!("/v1/topics/{topic}/counts{query}"));
        Ok(self.call(&call).await?.json::<RecordCounts>()?.partitions)
    }
}
