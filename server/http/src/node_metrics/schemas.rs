//! The metrics of the schema registry, as far as this node has read it.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use server_admin::Broker;
use std::fmt;

/// Reads the size of the catalog at each scrape.
#[derive(Debug)]
pub(super) struct SchemaMetrics(pub(super) Broker);

impl Collector for SchemaMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let catalog = self.0.schemas().cached();
        let gauges = [
            ("registry_schemas", "Schema ids that resolve", catalog.schema_count().try_into()),
            (
                "registry_subjects",
                "Subjects, including soft-deleted ones",
                catalog.subject_count().try_into(),
            ),
            (
                "registry_skipped_records",
                "Records of the topic _schemas that the registry does not understand",
                catalog.skipped_records().try_into(),
            ),
        ];
        for (name, help, value) in gauges {
            let metric = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(value.unwrap_or(i64::MAX)).encode(metric)?;
        }
        Ok(())
    }
}
