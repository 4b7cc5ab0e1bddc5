//! Identifies the producers of a partition, as far as Kafka tells: it knows only idempotent ones,
//! and not their client ids.

use super::cluster::KafkaCluster;
use futures::future::join_all;
use protocol::kafka::{describe_producers, list_transactions};
use uuid::Uuid;

/// The maximum number of producers that are named.
const PRODUCERS_MAX: usize = 5;
/// The age, relative to the partition's newest record, up to which a producer's last record makes
/// it a current writer.
const RECENT_MS: i64 = 5000;

impl KafkaCluster {
    /// Names the producers that have a transaction open in a partition, or else those that have
    /// written to it last. The list is empty if the source does not tell.
    pub(crate) async fn producers(&self, topic: &str, id: Uuid, partition: u32) -> Vec<String> {
        let layout = self.layout();
        let Ok(leader) = layout.leader(topic, id, partition) else { return Vec::new() };
        let topics = vec![describe_producers::TopicRequest {
            name: topic.to_owned(),
            partition_indexes: vec![partition.cast_signed()],
        }];
        let request = describe_producers::Request { topics };
        let response = self.call(&leader.address, 0..=0, &request).await.unwrap_or_default();
        let partitions = response.topics.into_iter().flat_map(|it| it.partitions);
        let mut producers: Vec<_> = partitions.flat_map(|it| it.active_producers).collect();
        if producers.iter().any(|it| it.current_txn_start_offset >= 0) {
            producers.retain(|it| it.current_txn_start_offset >= 0);
        } else {
            let newest = producers.iter().map(|it| it.last_timestamp).max().unwrap_or(0);
            producers.retain(|it| it.last_timestamp >= newest.saturating_sub(RECENT_MS));
        }
        let ids: Vec<i64> = producers.iter().map(|it| it.producer_id).take(PRODUCERS_MAX).collect();
        if ids.is_empty() {
            return Vec::new();
        }

        let request =
            list_transactions::Request { producer_id_filters: ids.clone(), ..Default::default() };
        let lists =
            join_all(layout.brokers.values().map(|it| self.call(it, 0..=0, &request))).await;
        let transactions: Vec<_> =
            lists.into_iter().flatten().flat_map(|it| it.transaction_states).collect();
        let name = |id: i64| match transactions.iter().find(|it| it.producer_id == id) {
            Some(transaction) => format!("transactional id {:?}", transaction.transactional_id),
            None => format!("producer id {id}"),
        };
        ids.into_iter().map(name).collect()
    }
}
