//! Prometheus metrics of the Kafka protocol: request latency, errors and bytes by API, and
//! connections by client software.

use super::memory::KafkaMemory;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use protocol::kafka::ErrorCode;
use server_core::memory::NodeMemory;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage::MemoryPart;

/// The latency buckets in seconds. The slowest responses are those of fetches and joins that wait.
const BUCKETS: [f64; 10] = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.05, 0.25, 1.0, 5.0, 30.0];
/// The maximum number of distinct client software names. Further names are counted as `other`.
const SOFTWARE_MAX: usize = 64;

/// The metrics of the Kafka protocol. Clones share the same values.
#[derive(Debug, Clone)]
pub struct KafkaMetrics {
    requests: Family<ApiLabels, Histogram>,
    errors: Family<ApiErrorLabels, Counter>,
    received: Family<ApiLabels, Counter>,
    sent: Family<ApiLabels, Counter>,
    connections: Gauge,
    software: Family<SoftwareLabels, Gauge>,
    software_names: Arc<Mutex<BTreeSet<String>>>,
    pub(super) memory: KafkaMemory,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ApiLabels {
    api: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ApiErrorLabels {
    api: &'static str,
    error: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SoftwareLabels {
    software: String,
}

/// A guard that counts one connection in a gauge until it is dropped.
#[derive(Debug)]
pub(super) struct ConnectionGaugeGuard(Gauge);

impl Drop for ConnectionGaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl Default for KafkaMetrics {
    fn default() -> Self {
        Self {
            requests: Family::new_with_constructor(|| Histogram::new(BUCKETS)),
            errors: Family::default(),
            received: Family::default(),
            sent: Family::default(),
            connections: Gauge::default(),
            software: Family::default(),
            software_names: Arc::default(),
            memory: KafkaMemory::default(),
        }
    }
}

impl KafkaMetrics {
    /// Creates the metrics of listeners that keep to a node's memory limit.
    pub fn within(node: &NodeMemory) -> Self {
        Self { memory: KafkaMemory::within(node), ..Self::default() }
    }

    /// Returns a function that registers the metrics in a registry.
    pub fn registration(self) -> impl FnOnce(&mut Registry) + Send {
        move |registry| {
            registry.register_with_unit(
                "kafka_request_duration",
                "Duration of Kafka requests, by API",
                Unit::Seconds,
                self.requests,
            );
            registry.register(
                "kafka_errors",
                "Errors in responses, by API and Kafka error name",
                self.errors,
            );
            registry.register("kafka_received_bytes", "Bytes of requests, by API", self.received);
            registry.register("kafka_sent_bytes", "Bytes of responses, by API", self.sent);
            registry.register("kafka_connections", "Open connections", self.connections);
            registry.register(
                "kafka_client_connections",
                "Open connections, by client software name",
                self.software,
            );
        }
    }

    /// Returns the memory used by requests and responses.
    pub fn memory(&self) -> Vec<MemoryPart> {
        self.memory.parts()
    }

    /// Counts an open connection until the returned guard is dropped.
    pub(super) fn track_connection(&self) -> ConnectionGaugeGuard {
        self.connections.inc();
        ConnectionGaugeGuard(self.connections.clone())
    }

    /// Counts a connection under its client software name. Clients choose the names, so their
    /// number is capped to bound the label cardinality.
    pub(super) fn track_software(&self, name: &str) -> ConnectionGaugeGuard {
        let mut names = self.software_names.lock();
        let has_own_label = names.contains(name) || names.len() < SOFTWARE_MAX;
        let software = if has_own_label { name.to_owned() } else { "other".to_owned() };
        names.insert(software.clone());
        drop(names);
        let gauge = self.software.get_or_create(&SoftwareLabels { software }).clone();
        gauge.inc();
        ConnectionGaugeGuard(gauge)
    }

    /// Records the latency and sizes of a completed request.
    pub(super) fn record_request(
        &self,
        api: &'static str,
        received: usize,
        sent: usize,
        latency: Duration,
    ) {
        let labels = ApiLabels { api };
        let to_u64 = |bytes: usize| u64::try_from(bytes).unwrap_or(u64::MAX);
        self.requests.get_or_create(&labels).observe(latency.as_secs_f64());
        self.received.get_or_create(&labels).inc_by(to_u64(received));
        self.sent.get_or_create(&labels).inc_by(to_u64(sent));
    }

    /// Counts an error code in a response, unless it is `NONE`.
    pub(super) fn record_error(&self, api: &'static str, error: ErrorCode) {
        if error != ErrorCode::NONE {
            let error = error.name().unwrap_or_default();
            self.errors.get_or_create(&ApiErrorLabels { api, error }).inc();
        }
    }
}
