//! The state that all handlers share: the broker, the limits, and the counters that enforce them.

use super::connection::attributes::ConnectionInfo;
use super::console::Console;
use super::decoding::SchemaDecoder;
use super::host::HostPolicy;
use super::limits::Limits;
use super::metrics::HttpMetrics;
use super::options::HttpOptions;
use super::streaming::pace::StreamPace;
use super::streaming::shared_chunks::SharedChunks;
use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap, HeaderName, HeaderValue, Method};
use raft::NodeId;
use server_admin::Broker;
use server_broker::{LogEnds, LoginPolicy};
use server_core::client_limits::{
    Budget, Callers, ConcurrencyLimit, ConcurrencyPermit, DecompressionLimiter, MemoryPool,
    StreamLimits, UnfinishedBatches,
};
use server_core::error::{Error, ErrorKind};
use server_core::security::Tls;
use server_core::tasks::Tasks;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use thread_safe::ThreadSafe;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The response header with the id and URL of the partition's leader.
const LEADER: HeaderName = HeaderName::from_static("leader");
/// The response header with the epoch (Raft term) of the leader that served the request.
const LEADER_EPOCH: HeaderName = HeaderName::from_static("leader-epoch");

/// The response header with the offset at which a read of committed records ends.
const LAST_STABLE_OFFSET: HeaderName = HeaderName::from_static("last-stable-offset");

/// The timeout of a request that specifies none.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// A handle to the shared state of the HTTP interface.
#[derive(Clone, ThreadSafe)]
pub(super) struct HttpState(Arc<Inner>);

/// The shared state behind a [`HttpState`].
#[derive(ThreadSafe)]
pub(super) struct Inner {
    /// The broker that serves all requests.
    pub(super) broker: Broker,
    /// The configured resource limits.
    pub(super) limits: Limits,
    /// The accepted host names and the allowed web origins.
    pub(super) host_policy: HostPolicy,
    /// The web console.
    pub(super) console: Console,
    /// The TLS configuration, if client connections are encrypted.
    pub(super) tls: Option<Arc<Tls>>,
    /// The connected clients.
    pub(super) callers: Arc<Callers>,
    /// The metrics that `/metrics` exposes.
    pub(super) metrics: HttpMetrics,
    /// Cancelled once the node is shutting down.
    pub(super) stopping: CancellationToken,
    /// Background tasks that can outlive a request.
    pub(super) tasks: Tasks,
    /// The rate limiter for the chunks of follow streams.
    pub(super) stream_pace: StreamPace,
    pub(super) shared_chunks: SharedChunks,
    /// The sources of schemas for decoding.
    pub(super) schema_decoder: SchemaDecoder,
    request_limit: ConcurrencyLimit,
    read_limit: ConcurrencyLimit,
    request_budget: Budget,
    response_budget: Budget,
}

/// An extractor for the memory budget of a request's response.
pub(super) struct ResponseBudget(pub(super) Budget);

impl Deref for HttpState {
    type Target = Inner;
    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl HttpState {
    /// Creates the state of a node's HTTP interface.
    pub(super) fn new(
        broker: Broker,
        HttpOptions { limits, access, console, other_metrics, tls }: HttpOptions,
        registry: Option<schema::Registry>,
        stopping: CancellationToken,
    ) -> Self {
        let memory = broker.replicas().node_memory();
        let mut limiter =
            DecompressionLimiter::new(limits.inflations_max, limits.inflation_wait_max);
        limiter.unfinished = UnfinishedBatches::new(memory.budgets.unfinished_batches());
        let limiter = Arc::new(limiter);
        let budget = |bytes_max, description| {
            Budget::new(vec![MemoryPool::new(bytes_max, description)], Arc::clone(&limiter))
        };
        let follows = Arc::new(StreamLimits {
            logs: ConcurrencyLimit::new(limits.follows_max, "streams that follow a log"),
            keys: ConcurrencyLimit::new(limits.key_streams_max(), "streams of keys"),
        });
        let request_budget =
            budget(limits.bodies_bytes_max, "request body bytes").within(&memory.incoming);
        let response_budget =
            budget(limits.answers_bytes_max, "response bytes").within(&memory.outgoing);
        let metrics = HttpMetrics::new(
            &broker,
            &request_budget,
            &response_budget,
            other_metrics,
            tls.clone(),
        );
        Self(Arc::new(Inner {
            request_limit: ConcurrencyLimit::new(limits.requests_max, "requests in flight"),
            read_limit: ConcurrencyLimit::new(limits.reads_max, "read requests in flight"),
            request_budget,
            response_budget: response_budget.with_stream_limits(follows),
            stream_pace: StreamPace::new(),
            shared_chunks: SharedChunks::default(),
            schema_decoder: SchemaDecoder::new(broker.clone(), registry),
            callers: Arc::new(Callers::new(limits.caller_limits())),
            host_policy: access,
            console,
            tls,
            metrics,
            broker,
            limits,
            stopping,
            tasks: Tasks::new(),
        }))
    }

    /// Acquires a permit for a request in flight. Reads, receives and heartbeats, which may
    /// long-poll, have a separate pool so that they cannot starve other requests. Each client
    /// address may use only part of a pool.
    pub(super) fn admit(&self, request: &Request) -> Result<ConcurrencyPermit, Error> {
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD)
            || request.uri().path().ends_with("/heartbeat")
            || request.uri().path().ends_with("/receive");
        let node_limit = if is_read { &self.read_limit } else { &self.request_limit };
        let address_limit = ConnectionInfo::of(request.extensions())
            .map(|connection| connection.caller.request_limit(is_read));
        ConcurrencyPermit::try_acquire(address_limit.into_iter().chain([node_limit]))
    }

    /// Returns the maximum size of a request body or a new batch after decompression.
    pub(super) fn decompressed_request_max(&self) -> usize {
        self.limits
            .inflated_bytes_max
            .min(self.broker.replicas().node_memory().budgets.decompressed_request)
    }

    /// Returns the memory budget for a request's body.
    pub(super) fn request_budget(&self, extensions: &Extensions) -> Budget {
        ConnectionInfo::of(extensions).map_or_else(
            || self.request_budget.clone(),
            |connection| connection.caller.body_budget(&self.request_budget),
        )
    }

    /// Returns the memory budget for a request's response.
    pub(super) fn response_budget(&self, extensions: &Extensions) -> Budget {
        ConnectionInfo::of(extensions).map_or_else(
            || self.response_budget.clone(),
            |connection| connection.caller.response_budget(&self.response_budget),
        )
    }

    /// Validates `wait_ms` against the limit and converts it to a duration.
    pub(super) fn wait(&self, wait_ms: u64) -> Result<Duration, Error> {
        let wait = Duration::from_millis(wait_ms);
        let limit = self.limits.wait_max;
        if wait > limit {
            let message = format!("wait_ms {wait_ms}: must be at most {}", limit.as_millis());
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        Ok(wait)
    }

    /// Validates `timeout_ms` against the limit and returns the request's deadline.
    pub(super) fn deadline(&self, timeout_ms: Option<u64>) -> Result<Instant, Error> {
        let timeout = timeout_ms.map_or(DEFAULT_TIMEOUT, Duration::from_millis);
        if timeout > self.limits.timeout_max {
            let message = format!(
                "timeout_ms {}: must be at most {}",
                timeout.as_millis(),
                self.limits.timeout_max.as_millis()
            );
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        Ok(Instant::now() + timeout)
    }

    /// Returns the error for a request that arrives or is waiting while the node shuts down.
    pub(super) fn shutting_down_error() -> Error {
        Error::new(ErrorKind::ShuttingDown, "this node is shutting down; retry on another node")
    }

    /// Returns the URL scheme for links to the nodes of this cluster.
    pub(super) fn scheme(&self) -> &'static str {
        if self.0.tls.as_ref().is_some_and(|tls| !tls.allows_plaintext()) {
            "https"
        } else {
            "http"
        }
    }

    /// Rejects changes to users and ACLs on an unsecured node, which does not enforce them.
    pub(super) fn check_secured(&self) -> Result<(), Error> {
        if self.broker.access().policy() != LoginPolicy::Open {
            return Ok(());
        }
        let message = "this node is unsecured and allows every request: users and ACLs take effect only with --secure";
        Err(Error::new(ErrorKind::PolicyViolation, message))
    }

    /// Adds the `Leader` and `Leader-Epoch` headers, so that the client can contact the leader
    /// directly next time.
    pub(super) fn add_leader_headers(&self, headers: &mut HeaderMap, leader: NodeId, epoch: u64) {
        let text = match self.broker.cluster().http_address(leader) {
            Some(address) => format!("{leader}; url=\"{}://{address}\"", self.scheme()),
            None => leader.to_string(),
        };
        if let Ok(value) = HeaderValue::from_str(&text) {
            headers.insert(LEADER, value);
        }
        headers.insert(LEADER_EPOCH, epoch.into());
    }

    /// Keeps a TLS client on TLS when it follows the `Leader` header of a node that also accepts
    /// plain connections.
    pub(super) fn upgrade_leader_url(&self, headers: &mut HeaderMap) {
        if self.scheme() == "http"
            && let Some(leader) = headers.get_mut(LEADER)
            && let Ok(text) = leader.to_str()
            && let Ok(encrypted) = text.replacen("\"http://", "\"https://", 1).parse()
        {
            *leader = encrypted;
        }
    }

    /// Adds the headers for a partition's log start offset, high watermark, last stable offset and
    /// leader.
    pub(super) fn add_partition_headers(
        &self,
        headers: &mut HeaderMap,
        tail: &LogEnds,
        last_stable_offset: u64,
    ) {
        headers.insert(super::response::LOG_START_OFFSET, tail.log_start.into());
        headers.insert(super::response::HIGH_WATERMARK, tail.high_watermark.into());
        headers.insert(LAST_STABLE_OFFSET, last_stable_offset.into());
        self.add_leader_headers(headers, tail.leader, tail.leader_epoch);
    }
}

impl FromRequestParts<HttpState> for ResponseBudget {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &HttpState) -> Result<Self, Error> {
        Ok(Self(state.response_budget(&parts.extensions)))
    }
}
