//! The request, connection and traffic counters of the HTTP interface.

use super::options::OtherMetrics;
use crate::node_metrics::{self, MemoryReporter};
use axum::http::Method;
use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use server_admin::Broker;
use server_core::client_limits::Budget;
use server_core::security::Tls;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Latency histogram buckets, in seconds. The slowest responses are long polls.
const BUCKETS: [f64; 14] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 30.0];

/// The counters of the HTTP interface.
pub(super) struct HttpMetrics {
    registry: Registry,
    requests: Family<RequestDurationLabels, Histogram>,
    in_flight: Gauge,
    connections: Gauge,
    produced_records: Counter,
    produced_bytes: Counter,
    fetched_records: Counter,
    fetched_bytes: Counter,
}

/// The labels of the request duration histogram.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestDurationLabels {
    /// The route template, never the actual path.
    route: String,
    /// A known method, or `other`, so that clients cannot create permanent series with arbitrary
    /// method names.
    method: &'static str,
    /// The status class, such as `2xx`.
    status: &'static str,
}

/// A guard that increments a gauge until it is dropped.
pub(super) struct GaugeGuard(Gauge);

impl GaugeGuard {
    fn new(gauge: &Gauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for GaugeGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl HttpMetrics {
    /// Creates the registry with all counters at zero. Broker metrics and budget usage are read at
    /// each scrape.
    pub(super) fn new(
        broker: &Broker,
        request_budget: &Budget,
        response_budget: &Budget,
        others: Option<OtherMetrics>,
        tls: Option<Arc<Tls>>,
    ) -> Self {
        let requests = Family::<RequestDurationLabels, Histogram>::new_with_constructor(|| {
            Histogram::new(BUCKETS)
        });
        let in_flight = Gauge::default();
        let connections = Gauge::default();
        let produced_records = Counter::default();
        let produced_bytes = Counter::default();
        let fetched_records = Counter::default();
        let fetched_bytes = Counter::default();
        let (register_others, other_memory) =
            others.map(|others| (others.metrics, others.memory)).unzip();
        let request_budget = request_budget.clone();
        let response_budget = response_budget.clone();
        let own_memory: MemoryReporter = Box::new(move || {
            vec![request_budget.memory("http_bodies"), response_budget.memory("http_answers")]
        });
        let reporters = std::iter::once(own_memory).chain(other_memory).collect();
        let registry = node_metrics::registry(broker, tls, reporters, |registry| {
            registry.register_with_unit(
                "http_request_duration",
                "Request duration by route, method and status class",
                Unit::Seconds,
                requests.clone(),
            );
            registry.register(
                "http_requests_in_flight",
                "HTTP requests in flight",
                in_flight.clone(),
            );
            registry.register("http_connections", "Open connections", connections.clone());
            registry.register(
                "http_produced_records",
                "Records produced over HTTP",
                produced_records.clone(),
            );
            registry.register(
                "http_produced_batch_bytes",
                "Bytes of the record batches produced over HTTP",
                produced_bytes.clone(),
            );
            registry.register(
                "http_fetched_records",
                "Records fetched over HTTP",
                fetched_records.clone(),
            );
            registry.register(
                "http_fetched_batch_bytes",
                "Bytes of the HTTP responses with records",
                fetched_bytes.clone(),
            );
            if let Some(register) = register_others {
                register(registry);
            }
        });
        Self {
            registry,
            requests,
            in_flight,
            connections,
            produced_records,
            produced_bytes,
            fetched_records,
            fetched_bytes,
        }
    }

    /// Records the duration of a completed request.
    pub(super) fn record_response(
        &self,
        route: &str,
        method: &Method,
        status: u16,
        elapsed: Duration,
    ) {
        let labels = RequestDurationLabels {
            route: route.to_owned(),
            method: method_label(method),
            status: status_label(status),
        };
        self.requests.get_or_create(&labels).observe(elapsed.as_secs_f64());
    }

    /// Counts a request as in flight until the returned guard is dropped.
    pub(super) fn track_request(&self) -> GaugeGuard {
        GaugeGuard::new(&self.in_flight)
    }

    /// Counts a connection as open until the returned guard is dropped.
    pub(super) fn track_connection(&self) -> GaugeGuard {
        GaugeGuard::new(&self.connections)
    }

    /// Counts produced records and their batch bytes.
    pub(super) fn record_produce(&self, records: usize, bytes: usize) {
        self.produced_records.inc_by(u64::try_from(records).unwrap_or(u64::MAX));
        self.produced_bytes.inc_by(u64::try_from(bytes).unwrap_or(u64::MAX));
    }

    /// Counts fetched records and their batch bytes.
    pub(super) fn record_fetch(&self, records: u64, bytes: usize) {
        self.fetched_records.inc_by(records);
        self.fetched_bytes.inc_by(u64::try_from(bytes).unwrap_or(u64::MAX));
    }

    /// Encodes all metrics as text.
    pub(super) fn encode(&self) -> Result<String, fmt::Error> {
        let mut output = String::new();
        text::encode(&mut output, &self.registry)?;
        Ok(output)
    }
}

fn status_label(status: u16) -> &'static str {
    match status / 100 {
        1 => "1xx",
        2 => "2xx",
        3 => "3xx",
        4 => "4xx",
        _ => "5xx",
    }
}

/// Returns the method's name if a route can use it, otherwise `other`.
fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::HEAD => "HEAD",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::PATCH => "PATCH",
        Method::DELETE => "DELETE",
        Method::OPTIONS => "OPTIONS",
        _ => "other",
    }
}
