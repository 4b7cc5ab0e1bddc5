//! Reads the disk space that the partitions of a Kafka cluster take.

use super::cluster::KafkaCluster;
use super::codes::check;
use super::layout::INTERNAL_TOPICS;
use crate::error::Error;
use protocol::kafka::{ErrorCode, describe_log_dirs};
use std::collections::BTreeMap;

impl KafkaCluster {
    /// Returns the bytes of the largest replica, by topic and partition. Segments in tiered storage
    /// are not included.
    ///
    /// Unlike the metadata, the result also has the topics that the user may not describe.
    pub(crate) async fn sizes(&self) -> Result<BTreeMap<String, BTreeMap<i32, u64>>, Error> {
        self.retry(|| async {
            let mut sizes: BTreeMap<String, BTreeMap<i32, u64>> = BTreeMap::new();
            for broker in self.layout().brokers.values() {
                let request = describe_log_dirs::Request { topics: None };
                let mut response = self.call(broker, 1..=4, &request).await?;
                // Before version 3, Kafka reports a denial as an empty response without an error
                // code.
                if response.results.is_empty() && response.error_code == 0 {
                    response.error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
                }
                check(response.error_code, "Describe", "the cluster")?;
                for topic in response.results.into_iter().flat_map(|it| it.topics) {
                    let partitions = sizes.entry(topic.name).or_default();
                    for replica in topic.partitions {
                        let size = partitions.entry(replica.partition_index).or_default();
                        *size = u64::try_from(replica.partition_size).unwrap_or(0).max(*size);
                    }
                }
            }
            sizes.retain(|topic, _| !INTERNAL_TOPICS.contains(&topic.as_str()));
            Ok(sizes)
        })
        .await
    }
}
