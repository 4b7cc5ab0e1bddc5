//! Memory metrics of the node: the usage and limit of each cache and bounded queue.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use server_admin::Broker;
use server_core::process;
use std::fmt;
use storage::MemoryPart;

/// A callback that reports the memory usage of a component of the node.
pub(crate) type MemoryReporter = Box<dyn Fn() -> Vec<MemoryPart> + Send + Sync>;

/// A collector that reads the memory usage of the node's components at each scrape.
pub(super) struct NodeMemory {
    pub(super) broker: Broker,
    /// The components outside the broker.
    pub(super) reporters: Vec<MemoryReporter>,
}

impl fmt::Debug for NodeMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeMemory").finish_non_exhaustive()
    }
}

impl Collector for NodeMemory {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let memory = self.broker.replicas().node_memory();
        let limit = memory.budgets.limit;
        let help = "Memory that this node may use, by the source of that limit";
        let mut family =
            encoder.encode_descriptor("node_memory_limit_bytes", help, None, MetricType::Gauge)?;
        let gauge = ConstGauge::new(i64::try_from(limit.bytes).unwrap_or(i64::MAX));
        gauge.encode(family.encode_family(&[("source", limit.source.name())])?)?;
        let help = "Resident memory of this node without its code, which the kernel can reclaim";
        let gauge = ConstGauge::new(i64::try_from(process::private_bytes()).unwrap_or(i64::MAX));
        gauge.encode(encoder.encode_descriptor(
            "node_memory_used_bytes",
            help,
            None,
            MetricType::Gauge,
        )?)?;
        let help = "Reads that had to wait for memory";
        let waits = ConstCounter::new(memory.reads.waits());
        waits.encode(encoder.encode_descriptor(
            "read_memory_waits",
            help,
            None,
            MetricType::Counter,
        )?)?;

        let mut parts = self.broker.memory();
        parts.extend(self.reporters.iter().flat_map(|report| report()));
        let help = "Bytes used by a cache or queue of this node, measured or estimated";
        let used = parts.iter().map(|part| (part.name, part.bytes));
        encode_gauges(&mut encoder, "memory_bytes", help, used)?;
        let help = "Maximum bytes that a cache or queue may use, if it has its own limit";
        let limits = parts.iter().filter_map(|part| Some((part.name, part.limit?)));
        encode_gauges(&mut encoder, "memory_limit_bytes", help, limits)
    }
}

fn encode_gauges(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    parts: impl Iterator<Item = (&'static str, u64)>,
) -> Result<(), fmt::Error> {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (part, bytes) in parts {
        let gauge = ConstGauge::new(i64::try_from(bytes).unwrap_or(i64::MAX));
        gauge.encode(family.encode_family(&[("part", part)])?)?;
    }
    Ok(())
}
