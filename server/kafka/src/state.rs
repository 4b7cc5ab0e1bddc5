//! The state shared by all connections, and the state of each connected client.

use super::KafkaOptions;
use super::fetch_session::FetchSession;
use super::login::Login;
use super::memory::{REQUESTS_BYTES_MAX, RESPONSES_BYTES_MAX};
use super::metrics::{ConnectionGaugeGuard, KafkaMetrics};
use super::pending_retries::PendingRetries;
use super::share_sessions::{SessionTable, ShareSessions};
use super::shared_lookups::SharedLookups;
use parking_lot::Mutex;
use server_admin::Broker;
use server_broker::{Connection, ConnectionReads};
use server_core::client_limits::{Budget, Caller, CallerLimits, Callers};
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::atomic::AtomicI16;
use std::sync::{Arc, OnceLock};
use thread_safe::ThreadSafe;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The shared state of the Kafka listeners. Clones refer to the same state.
#[derive(Clone)]
pub(super) struct KafkaState(Arc<Inner>);

/// The contents of a [`KafkaState`].
#[derive(ThreadSafe)]
pub(super) struct Inner {
    /// The broker that serves the requests.
    pub(super) broker: Broker,
    pub(super) options: KafkaOptions,
    /// The connected client addresses and their resource limits.
    pub(super) callers: Arc<Callers>,
    /// The metrics exported at `/metrics`.
    pub(super) metrics: KafkaMetrics,
    /// The permits that limit the number of connections.
    pub(super) connection_permits: Arc<Semaphore>,
    pub(super) share_sessions: Arc<SessionTable>,
    pub(super) lookups: SharedLookups,
    /// The node's memory for reads and responses.
    pub(super) outgoing: Budget,
    /// Cancelled once the node is shutting down.
    pub(super) stopping: CancellationToken,
}

impl Deref for KafkaState {
    type Target = Inner;
    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl KafkaState {
    pub(super) fn new(
        broker: Broker,
        options: KafkaOptions,
        metrics: KafkaMetrics,
        stopping: CancellationToken,
    ) -> Self {
        let memory = broker.replicas().node_memory();
        let caller_limits = CallerLimits {
            connections: options.connections_max - options.connections_max / 4,
            request_bytes: (REQUESTS_BYTES_MAX / 2).min(memory.budgets.incoming / 4 * 3),
            // Allow for one request being read while earlier ones are processed.
            request_bytes_per_connection: 2 * options.request_bytes_max,
            response_bytes: RESPONSES_BYTES_MAX / 2,
            response_bytes_per_connection: RESPONSES_BYTES_MAX / 4,
            requests: 0,
            reads: 0,
            streams: 0,
            key_streams: 0,
        };
        Self(Arc::new(Inner {
            outgoing: Budget::of(memory.outgoing.clone()),
            metrics,
            broker,
            callers: Arc::new(Callers::new(caller_limits)),
            connection_permits: Arc::new(Semaphore::new(options.connections_max)),
            share_sessions: Arc::default(),
            lookups: SharedLookups::default(),
            options,
            stopping,
        }))
    }
}

/// The client at the other end of a connection.
#[derive(ThreadSafe)]
pub(super) struct Client {
    pub(super) state: KafkaState,
    /// The name of the listener that the client connected to. Responses contain the broker
    /// addresses of that listener.
    pub(super) listener: Arc<str>,
    /// The address that the client connects from.
    pub(super) host: String,
    pub(super) ip: IpAddr,
    /// Whether the connection is confidential, so that credentials may be sent in plain text.
    pub(super) is_private: bool,
    /// The client's authentication state.
    pub(super) login: Login,
    /// The time until which the client's requests are throttled because it exceeded a quota.
    pub(super) muted_until: Mutex<Option<tokio::time::Instant>>,
    /// The API key of the request being handled. Only produce requests run concurrently.
    pub(super) current_api: AtomicI16,
    pub(super) caller: Caller,
    /// Identifies the connection to transaction coordinators, which use it to reject a delayed
    /// `EndTxn`.
    pub(super) connection: Connection,
    /// The idempotent batches that failed on this connection and that the client will send again.
    pub(super) retries: PendingRetries,
    pub(super) fetch_session: Mutex<Option<FetchSession>>,
    pub(super) reads: ConnectionReads,
    pub(super) share_sessions: ShareSessions,
    /// The client id from the connection's first request.
    pub(super) first_client_id: OnceLock<String>,
    /// The client software, once `ApiVersions` has reported it.
    pub(super) software: OnceLock<Software>,
}

/// The name and version of a client's software.
#[derive(Debug)]
pub(super) struct Software {
    pub(super) name: String,
    pub(super) version: String,
    _gauge_guard: ConnectionGaugeGuard,
}

impl Client {
    /// Returns the memory budget for this client's requests.
    pub(super) fn request_budget(&self) -> Budget {
        self.caller.body_budget(&self.state.metrics.memory.requests)
    }

    /// Returns the memory budget for this client's responses.
    pub(super) fn response_budget(&self) -> Budget {
        self.caller.response_budget(&self.state.metrics.memory.responses)
    }

    /// Records the client's software name and version.
    pub(super) fn set_software(&self, name: &str, version: &str) {
        self.software.get_or_init(|| Software {
            name: name.to_owned(),
            version: version.to_owned(),
            _gauge_guard: self.state.metrics.track_software(name),
        });
    }

    /// Returns the id of this node.
    pub(super) fn id(&self) -> raft::NodeId {
        self.broker().cluster().node()
    }

    pub(super) fn broker(&self) -> &Broker {
        &self.state.broker
    }
}
