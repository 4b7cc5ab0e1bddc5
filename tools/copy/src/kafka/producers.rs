//! Identifies the producers of a partition, as far as Kafka tells: it knows only idempotent ones,
//! and not their client ids.

use super::cluster::KafkaCluster;
use jiff::Timestamp;
use protocol::kafka::describe_producers::{self, ProducerState};
use protocol::kafka::list_transactions::{self, TransactionState};
use server_core::fan_out::join_all;
use uuid::Uuid;

/// The maximum number of producers that are named.
const PRODUCERS_MAX: usize = 5;
/// The age, relative to the partition's newest record, up to which a producer's last record makes
/// it a current writer.
const RECENT_MS: i64 = 5000;
/// Kafka's default `transaction.max.timeout.ms`. A user may be unable to list a transaction that is
/// in progress, so only an older one counts as hanging.
const HANGING_AFTER_MS: i64 = 15 * 60 * 1000;

impl KafkaCluster {
    /// Names the producers that have a transaction open in a partition, or else those that have
    /// written to it last. The list is empty if the source does not tell.
    pub(crate) async fn producers(&self, topic: &str, id: Uuid, partition: u32) -> Vec<String> {
        let mut producers = self.producer_states(topic, id, partition).await;
        if producers.iter().any(|it| it.current_txn_start_offset >= 0) {
            producers.retain(|it| it.current_txn_start_offset >= 0);
        } else {
            let newest = producers.iter().map(|it| it.last_timestamp).max().unwrap_or(0);
            producers.retain(|it| it.last_timestamp >= newest.saturating_sub(RECENT_MS));
        }
        producers.truncate(PRODUCERS_MAX);
        let transactions = self.transactions_of(&producers).await;
        let name = |id: i64| match transactions.iter().find(|it| it.producer_id == id) {
            Some(transaction) => format!("transactional id {:?}", transaction.transactional_id),
            None => format!("producer id {id}"),
        };
        producers.iter().map(|it| name(it.producer_id)).collect()
    }

    /// Describes a transaction in a partition that no coordinator will end, with the remedy.
    pub(crate) async fn hanging_transaction(
        &self,
        topic: &str,
        id: Uuid,
        partition: u32,
    ) -> Option<String> {
        let written_before = Timestamp::now().as_millisecond() - HANGING_AFTER_MS;
        let mut producers = self.producer_states(topic, id, partition).await;
        producers
            .retain(|it| it.current_txn_start_offset >= 0 && it.last_timestamp < written_before);
        let mut transactions = self.transactions_of(&producers).await;
        transactions.retain(|transaction| {
            transaction.transaction_state == "Ongoing"
                || transaction.transaction_state.starts_with("Prepare")
        });
        producers.retain(|it| transactions.iter().all(|known| known.producer_id != it.producer_id));
        let offset = producers.iter().map(|it| it.current_txn_start_offset).min()?;
        Some(format!(
            "{topic}-{partition} has a hanging transaction, which never times out and holds back the copy and \
             all group offsets; run `kafka-transactions.sh abort --topic {topic} --partition {partition} \
             --start-offset {offset}`"
        ))
    }

    async fn producer_states(&self, topic: &str, id: Uuid, partition: u32) -> Vec<ProducerState> {
        let layout = self.layout();
        let Ok(leader) = layout.leader(topic, id, partition) else { return Vec::new() };
        let topics = vec![describe_producers::TopicRequest {
            name: topic.to_owned(),
            partition_indexes: vec![partition.cast_signed()],
        }];
        let request = describe_producers::Request { topics };
        let response = self.call(&leader.address, 0..=0, &request).await.unwrap_or_default();
        let partitions = response.topics.into_iter().flat_map(|it| it.partitions);
        partitions.flat_map(|it| it.active_producers).collect()
    }

    async fn transactions_of(&self, producers: &[ProducerState]) -> Vec<TransactionState> {
        if producers.is_empty() {
            return Vec::new();
        }
        let producer_id_filters = producers.iter().map(|it| it.producer_id).collect();
        let request = list_transactions::Request { producer_id_filters, ..Default::default() };
        let layout = self.layout();
        let lists =
            join_all(layout.brokers.values().map(|it| self.call(it, 0..=0, &request))).await;
        lists.into_iter().flatten().flat_map(|response| response.transaction_states).collect()
    }
}
