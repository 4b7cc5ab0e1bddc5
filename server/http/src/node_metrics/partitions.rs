//! The per-partition series of `/metrics/partitions`. They have their own endpoint to keep scrapes
//! of `/metrics` small.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use server_admin::LedPartition;
use std::fmt;

/// A partition metric: name, help text and accessor.
type PartitionMetricSpec = (&'static str, &'static str, fn(&LedPartition) -> u64);

const METRICS: [PartitionMetricSpec; 5] = [
    ("partition_log_start_offset", "The first offset that can be read", |partition| {
        partition.log_start
    }),
    ("partition_high_watermark", "The offset after the last committed record", |partition| {
        partition.high_watermark
    }),
    ("partition_leader_epoch", "The leader epoch (Raft term) of the partition", |partition| {
        partition.leader_epoch
    }),
    ("partition_replicas", "Replicas of the partition", |partition| partition.replicas),
    ("partition_in_sync_replicas", "In-sync replicas of the partition", |partition| {
        partition.in_sync
    }),
];

#[derive(Debug)]
struct PartitionMetrics(Vec<LedPartition>);

/// Encodes the metrics of the partitions that this node leads in the `OpenMetrics` text format.
pub(crate) fn encode_partitions(led: Vec<LedPartition>) -> Result<String, fmt::Error> {
    let mut registry = Registry::with_prefix("ottla");
    registry.register_collector(Box::new(PartitionMetrics(led)));
    let mut output = String::new();
    text::encode(&mut output, &registry)?;
    Ok(output)
}

impl Collector for PartitionMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        for (name, help, read) in METRICS {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for partition in &self.0 {
                let number = partition.partition.to_string();
                let labels = [("topic", partition.topic.as_str()), ("partition", number.as_str())];
                let value = i64::try_from(read(partition)).unwrap_or(i64::MAX);
                ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_partition_has_its_own_series() {
        let led = |partition| LedPartition {
            topic: "orders".to_owned(),
            partition,
            high_watermark: 7,
            ..LedPartition::default()
        };
        let text = encode_partitions(vec![led(0), led(12)]).unwrap();
        let line = r#"ottla_partition_high_watermark{topic="orders",partition="12"} 7"#;
        assert!(text.contains(line), "{text}");
        assert!(text.ends_with("# EOF\n"), "{text}");
    }
}
