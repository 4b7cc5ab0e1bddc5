//! The metrics of transactions. Each node reports the coordinators and partitions that it leads.
//! Transactional ids are never labels, because clients choose them and their number is unbounded.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use server_admin::Broker;
use server_broker::BlockedPartition;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// The number of topics that have series. Beyond it, those with the youngest transactions are left
/// out.
const BLOCKED_SERIES_MAX: usize = 1000;

/// Reads the transaction statistics of a node at each scrape.
#[derive(Debug)]
pub(super) struct TransactionMetrics(pub(super) Broker);

/// The open transactions of a topic, over the partitions that this node leads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct BlockedTopic {
    /// The age of the oldest transaction.
    age: Duration,
    /// The offsets from the last stable offsets to the high watermarks.
    offsets: u64,
}

impl Collector for TransactionMetrics {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let stats = self.0.transactions().stats();
        for (name, help, value) in [
            ("transactional_ids", "Transactional ids that this node coordinates", stats.ids),
            (
                "transactions_active",
                "Open, committing and aborting transactions that this node coordinates",
                stats.active,
            ),
            (
                "transaction_blocked_partitions",
                "Partitions that this node leads and that have an open transaction",
                stats.blocked.len(),
            ),
        ] {
            let gauge = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            gauge.encode(out.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        let name = "transactions_committed";
        let help = "Transactions that this node committed";
        let committed = out.encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(stats.committed).encode(committed)?;
        let name = "transactions_aborted";
        let help = "Transactions that this node aborted, by cause";
        let mut family = out.encode_descriptor(name, help, None, MetricType::Counter)?;
        for (cause, count) in [
            ("producer", stats.aborted_by_producer),
            ("timeout", stats.aborted_by_timeout),
            ("operator", stats.aborted_by_operator),
            ("fencing", stats.aborted_by_fencing),
        ] {
            ConstCounter::new(count).encode(family.encode_family(&[("cause", cause)])?)?;
        }
        encode_topics(&mut out, &oldest_topics(&stats.blocked))
    }
}

fn encode_topics(
    out: &mut DescriptorEncoder<'_>,
    topics: &[(&str, BlockedTopic)],
) -> Result<(), fmt::Error> {
    let name = "topic_open_transaction_age_seconds";
    let help = "Age of the oldest open transaction in the partitions that this node leads";
    let mut family = out.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (topic, blocked) in topics {
        let gauge = ConstGauge::new(blocked.age.as_secs_f64());
        gauge.encode(family.encode_family(&[("topic", *topic)])?)?;
    }
    let name = "topic_unstable_offsets";
    let help = "Offsets that open transactions withhold from consumers of committed records";
    let mut family = out.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (topic, blocked) in topics {
        let gauge = ConstGauge::new(i64::try_from(blocked.offsets).unwrap_or(i64::MAX));
        gauge.encode(family.encode_family(&[("topic", *topic)])?)?;
    }
    Ok(())
}

/// Aggregates the partitions by topic, and returns the topics with the oldest transactions.
fn oldest_topics(partitions: &[BlockedPartition]) -> Vec<(&str, BlockedTopic)> {
    let mut topics: BTreeMap<&str, BlockedTopic> = BTreeMap::new();
    for partition in partitions {
        let topic = topics.entry(partition.topic.as_str()).or_default();
        topic.age = topic.age.max(partition.age);
        topic.offsets = topic.offsets.saturating_add(partition.offsets);
    }
    let mut topics: Vec<_> = topics.into_iter().collect();
    topics.sort_by_key(|(_, topic)| Reverse(topic.age));
    topics.truncate(BLOCKED_SERIES_MAX);
    topics
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::{PartitionId, TopicName};

    #[test]
    fn only_the_topics_with_the_oldest_transactions_have_series() {
        let blocked = |topic: u64, partition, seconds| BlockedPartition {
            topic: TopicName::new(&format!("t-{topic}")).unwrap(),
            partition: PartitionId(partition),
            age: Duration::from_secs(seconds),
            offsets: 5,
        };
        let mut partitions: Vec<_> = (0..1010).map(|topic| blocked(topic, 0, topic)).collect();
        partitions.push(blocked(0, 1, 5000));
        let topics = oldest_topics(&partitions);
        assert_eq!(topics.len(), BLOCKED_SERIES_MAX);
        assert_eq!(
            topics[0],
            ("t-0", BlockedTopic { age: Duration::from_secs(5000), offsets: 10 })
        );
        assert_eq!(topics.last().unwrap().0, "t-11");
    }
}
