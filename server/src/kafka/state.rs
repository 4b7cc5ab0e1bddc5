//! What all requests have at hand, and what is known of the client that a request is from.

use super::KafkaOptions;
use super::login::Login;
use super::memory::{ANSWERS_BYTES_MAX, REQUESTS_BYTES_MAX};
use super::metrics::{Counted, KafkaMetrics};
use super::pending_retries::PendingRetries;
use crate::broker::Broker;
use crate::callers::{Budget, Caller, CallerLimits, Callers};
use parking_lot::Mutex;
use protocol::kafka::ErrorCode;
use std::net::IpAddr;
use std::ops::Deref;
use std::sync::atomic::AtomicI16;
use std::sync::{Arc, OnceLock};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// The state of the interface; clones are the same.
#[derive(Clone)]
pub(super) struct KafkaState(Arc<Inner>);

/// What a [`KafkaState`] derefs to.
pub(super) struct Inner {
    /// What all requests go to.
    pub(super) broker: Broker,
    pub(super) options: KafkaOptions,
    /// Who is connected.
    pub(super) callers: Arc<Callers>,
    /// What `/metrics` tells.
    pub(super) metrics: KafkaMetrics,
    /// Places of connections.
    pub(super) places: Arc<Semaphore>,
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
        let of_caller = CallerLimits {
            connections: options.connections_max - options.connections_max / 4,
            bodies_bytes: REQUESTS_BYTES_MAX / 2,
            // One that is read, and those before it that are worked on.
            bodies_bytes_per_connection: 2 * options.request_bytes_max,
            answers_bytes: ANSWERS_BYTES_MAX / 2,
            answers_bytes_per_connection: ANSWERS_BYTES_MAX / 4,
            requests: 0,
            reads: 0,
            follows: 0,
        };
        Self(Arc::new(Inner {
            metrics,
            broker,
            callers: Arc::new(Callers::new(of_caller)),
            places: Arc::new(Semaphore::new(options.connections_max)),
            options,
            stopping,
        }))
    }
}

/// The client at the other end of a connection.
pub(super) struct Client {
    pub(super) state: KafkaState,
    /// The listener that it came to: the addresses of that are what it is told.
    pub(super) listener: Arc<str>,
    /// The address that the client connects from.
    pub(super) host: String,
    pub(super) ip: IpAddr,
    /// Whether nobody else can read what it sends.
    pub(super) is_private: bool,
    /// Who it is.
    pub(super) login: Login,
    /// Until when its requests wait, because it has had more than its quota.
    pub(super) muted_until: Mutex<Option<tokio::time::Instant>>,
    /// The API key of the request that is being answered; only produces are answered side by side.
    pub(super) answering: AtomicI16,
    pub(super) caller: Caller,
    /// The idempotent batches that failed on this connection and that the client will send again.
    pub(super) retries: PendingRetries,
    /// What its first request calls it.
    pub(super) id_said: OnceLock<String>,
    /// Its software, once it has told.
    pub(super) software: OnceLock<Software>,
}

/// What a client runs.
#[derive(Debug)]
pub(super) struct Software {
    pub(super) name: String,
    pub(super) version: String,
    _counted: Counted,
}

impl Client {
    /// What its requests are counted in.
    pub(super) fn requests(&self) -> Budget {
        self.caller.bodies(&self.state.metrics.memory.requests)
    }

    /// What its answers are counted in.
    pub(super) fn answers(&self) -> Budget {
        self.caller.answers(&self.state.metrics.memory.answers)
    }

    /// Notes what it runs.
    pub(super) fn introduce(&self, name: &str, version: &str) {
        self.software.get_or_init(|| Software {
            name: name.to_owned(),
            version: version.to_owned(),
            _counted: self.state.metrics.client(name),
        });
    }

    /// The error that says that there are no transactions. After any other than the first one, librdkafka asks again until the
    /// time of its caller is over, who never learns why; the second one comes with words that others show.
    pub(super) fn no_transactions(&self) -> ErrorCode {
        let calls_itself =
            |it: &Software| it.name.contains("rdkafka") || it.version.contains("rdkafka");
        if self.software.get().is_some_and(calls_itself) {
            ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED
        } else {
            ErrorCode::UNSUPPORTED_VERSION
        }
    }

    /// The id of this node.
    pub(super) fn id(&self) -> raft::NodeId {
        self.broker().cluster().node()
    }

    pub(super) fn broker(&self) -> &Broker {
        &self.state.broker
    }
}
