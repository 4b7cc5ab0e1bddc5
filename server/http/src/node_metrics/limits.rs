//! The use of the limits that a growing cluster can reach.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use server_admin::{Broker, LimitUse};
use std::fmt;

/// A collector that reads the use of each limit at each scrape.
pub(super) struct LimitMetrics(pub(super) Broker);

impl fmt::Debug for LimitMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LimitMetrics").finish_non_exhaustive()
    }
}

impl Collector for LimitMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let limits = self.0.limits();
        let mut gauges = |name: &str, help: &str, read: fn(&LimitUse) -> u64| {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            limits.iter().try_for_each(|limit| {
                let gauge = ConstGauge::new(i64::try_from(read(limit)).unwrap_or(i64::MAX));
                gauge.encode(family.encode_family(&[("limit", limit.name())])?)
            })
        };
        let help =
            "Use of a limit by the cluster, this node, or its fullest coordinator or partition";
        gauges("limit_used", help, |limit| limit.used)?;
        gauges("limit_max", "The value at which a limit refuses further growth", |limit| limit.max)
    }
}
