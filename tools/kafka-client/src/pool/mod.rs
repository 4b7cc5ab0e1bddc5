//! A bounded set of connections to each broker.
//!
//! - Only read-only APIs are sent, so a request can be repeated when an idle connection turns out
//!   to be closed.
//! - A call owns its connection and returns it only after a complete exchange, so cancellation
//!   closes the connection.
//! - A call holds a permit, and connects only if no connection is idle, so the permits also bound
//!   the open connections.

use crate::connection::{Call, Connection, Reply};
use crate::transport::{Failure, Transport};
use crate::{Config, Error, ErrorKind, frame, sasl, tls};
use parking_lot::Mutex;
use protocol::kafka::{self, ApiRow, Request};
use std::collections::HashMap;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// The maximum number of connections to one broker. Further calls wait.
const CONNECTIONS_PER_BROKER_MAX: usize = 24;
/// How long an idle connection is reused. Load balancers forget idle connections silently after a
/// few minutes.
const IDLE_MAX: Duration = Duration::from_mins(2);
/// The versions of `Metadata` with which a broker is asked for its cluster.
const METADATA_VERSIONS: RangeInclusive<i16> = 4..=12;

const READ_ONLY_APIS: &[i16] = &[
    kafka::fetch::Request::KEY,
    kafka::list_offsets::Request::KEY,
    kafka::metadata::Request::KEY,
    kafka::offset_fetch::Request::KEY,
    kafka::find_coordinator::Request::KEY,
    kafka::offset_for_leader_epoch::Request::KEY,
    kafka::list_groups::Request::KEY,
    kafka::describe_groups::Request::KEY,
    kafka::consumer_group_describe::Request::KEY,
    kafka::share_group_describe::Request::KEY,
    kafka::describe_share_group_offsets::Request::KEY,
    kafka::describe_configs::Request::KEY,
    kafka::describe_acls::Request::KEY,
    kafka::describe_client_quotas::Request::KEY,
    kafka::describe_log_dirs::Request::KEY,
    kafka::describe_cluster::Request::KEY,
    kafka::describe_producers::Request::KEY,
    kafka::list_transactions::Request::KEY,
    kafka::describe_transactions::Request::KEY,
    kafka::describe_user_scram_credentials::Request::KEY,
];

/// Connections to the brokers of one cluster, opened on demand. Every method is cancel-safe.
pub struct Pool {
    config: Config,
    timeout: Duration,
    brokers: Mutex<HashMap<String, Arc<Broker>>>,
    /// Whether any broker has answered a call. From then on, a closed connection is not blamed on
    /// the settings.
    has_succeeded: AtomicBool,
    /// The cluster to which every broker must belong.
    cluster_id: Option<String>,
}

struct Broker {
    permits: Semaphore,
    idle: Mutex<Vec<Session>>,
}

/// An authenticated connection.
struct Session {
    connection: Connection,
    used_at: Instant,
    retire_at: Option<Instant>,
    /// Whether the broker has shown that it is in the pool's cluster.
    is_verified: bool,
}

impl Pool {
    /// Creates an empty pool. A call fails when its broker is silent for `timeout`, which must
    /// therefore exceed the `max_wait_ms` of a fetch.
    pub fn new(config: Config, timeout: Duration) -> Self {
        Self {
            config,
            timeout,
            brokers: Mutex::default(),
            has_succeeded: AtomicBool::new(false),
            cluster_id: None,
        }
    }

    /// Refuses brokers of any other cluster, to which an advertised address may lead. `Metadata` is
    /// exempt, because its response shows the cluster to the caller.
    #[must_use]
    pub fn within_cluster(self, cluster_id: String) -> Self {
        Self { cluster_id: Some(cluster_id), ..self }
    }

    /// Returns the highest version in `versions` that both this crate and the broker support.
    /// `address` is `host:port`, with an IPv6 address in brackets.
    pub async fn version<R: Request>(
        &self,
        address: &str,
        versions: RangeInclusive<i16>,
    ) -> Result<Option<i16>, Error> {
        let version = self.negotiate(address, frame::api::<R>(), versions).await;
        version.map_err(|error| error.about(address))
    }

    /// Sends a request in the [version](Self::version) that is negotiated for its connection.
    ///
    /// # Errors
    ///
    /// Fails with [`ErrorKind::Unsupported`] if there is no such version, or if the API is not
    /// read-only.
    pub async fn call<R: Request + Sync>(
        &self,
        address: &str,
        versions: RangeInclusive<i16>,
        request: &R,
    ) -> Result<R::Response, Error> {
        let encode = &|version| frame::encode_body(version, request);
        let reply = self.send(address, &Call { api: frame::api::<R>(), versions, encode }).await;
        reply.and_then(Reply::decode::<R>).map_err(|error| error.about(address))
    }

    async fn negotiate(
        &self,
        address: &str,
        api: &ApiRow,
        versions: RangeInclusive<i16>,
    ) -> Result<Option<i16>, Error> {
        let broker = self.broker(address);
        let _permit = broker.acquire().await;
        let session = match broker.take_idle() {
            Some(session) => session,
            None => Box::pin(self.connect(address)).await?,
        };
        let version = session.connection.version(api, &versions);
        broker.idle.lock().push(session);
        Ok(version)
    }

    async fn send(&self, address: &str, call: &Call<'_>) -> Result<Reply, Error> {
        if !READ_ONLY_APIS.contains(&call.api.key) {
            let message = format!("this client is read-only and does not send {}", call.api.name);
            return Err(Error::new(ErrorKind::Unsupported, message));
        }
        let broker = self.broker(address);
        let _permit = broker.acquire().await;
        let mut idle = broker.take_idle();
        loop {
            let is_reused = idle.is_some();
            let mut session = match idle.take() {
                Some(session) => session,
                None => Box::pin(self.connect(address)).await?,
            };
            match self.send_on(&mut session, call).await {
                Ok(reply) => {
                    self.has_succeeded.store(true, Ordering::Relaxed);
                    broker.idle.lock().push(Session { used_at: Instant::now(), ..session });
                    return Ok(reply);
                }
                Err(Failure::Closed) if is_reused => {}
                Err(Failure::Closed) => break,
                Err(Failure::Other(error)) => {
                    match error.kind {
                        // Nothing was sent, so the connection can be reused.
                        ErrorKind::Unsupported => broker.idle.lock().push(session),
                        // Drop the idle connections too: if the host is gone, each would cost
                        // another timeout.
                        ErrorKind::Unavailable => broker.idle.lock().clear(),
                        ErrorKind::Config | ErrorKind::Authentication | ErrorKind::Protocol => {}
                    }
                    return Err(error);
                }
            }
        }
        Err(Box::pin(self.explain_closed_call(address, call.api)).await)
    }

    async fn send_on(&self, session: &mut Session, call: &Call<'_>) -> Result<Reply, Failure> {
        if let Some(expected) = &self.cluster_id
            && !session.is_verified
            && call.api.key != kafka::metadata::Request::KEY
        {
            let request =
                kafka::metadata::Request { topics: Some(Vec::new()), ..Default::default() };
            let response = Box::pin(session.connection.call(METADATA_VERSIONS, &request)).await?;
            let found = response.cluster_id.unwrap_or_default();
            if found != *expected {
                // A broker that has just started responds before it knows the cluster.
                let kind = if response.brokers.is_empty() {
                    ErrorKind::Unavailable
                } else {
                    ErrorKind::Config
                };
                let message = format!("the broker is in cluster {found:?}, not in {expected:?}");
                let hint = "check where the advertised listeners lead from this machine";
                return Err(Error::new(kind, message).with_hint(hint).into());
            }
            session.is_verified = true;
        }
        session.connection.send(call).await
    }

    fn broker(&self, address: &str) -> Arc<Broker> {
        let mut brokers = self.brokers.lock();
        Arc::clone(brokers.entry(address.to_owned()).or_insert_with(|| {
            let permits = Semaphore::new(CONNECTIONS_PER_BROKER_MAX);
            Arc::new(Broker { permits, idle: Mutex::default() })
        }))
    }

    async fn open(&self, address: &str, config: &Config) -> Result<Connection, Failure> {
        let transport = Transport::connect(address, config.tls.as_ref(), self.timeout).await?;
        Connection::open(transport, config.client_id()).await
    }

    async fn connect(&self, address: &str) -> Result<Session, Error> {
        let mut connection = match self.open(address, &self.config).await {
            Ok(connection) => connection,
            Err(Failure::Closed) => return Err(self.explain_closed_handshake(address).await),
            Err(Failure::Other(error)) => return Err(error),
        };
        let retire_at = match &self.config.sasl {
            None => None,
            Some(mechanism) => match mechanism.authenticate(&mut connection, self.timeout).await {
                Ok(retire_at) => retire_at,
                Err(Failure::Closed) => return Err(closed_during("authentication")),
                Err(Failure::Other(error)) => return Err(error),
            },
        };
        Ok(Session { connection, used_at: Instant::now(), retire_at, is_verified: false })
    }

    /// Distinguishes a broker that is stopping from a plaintext listener, which closes a TLS
    /// connection silently.
    async fn explain_closed_handshake(&self, address: &str) -> Error {
        let closed = closed_during("the handshake");
        if self.has_succeeded.load(Ordering::Relaxed) {
            return closed;
        }
        if self.config.tls.is_none() {
            return closed.with_hint(
                "check that the port belongs to a Kafka listener; if it uses TLS, set \
                 security.protocol to SSL or SASL_SSL in the client properties",
            );
        }
        // The probe sends only `ApiVersions`, and nothing from the user's settings.
        match self.open(address, &Config::default()).await {
            Ok(_) => tls::not_a_tls_listener(),
            Err(_) => closed.with_hint(
                "check that the listener uses TLS, and whether it requires a client certificate",
            ),
        }
    }

    /// Distinguishes a broker that is stopping from a SASL listener, which closes an anonymous
    /// connection silently.
    async fn explain_closed_call(&self, address: &str, api: &ApiRow) -> Error {
        if self.config.sasl.is_none()
            && !self.has_succeeded.load(Ordering::Relaxed)
            && let Ok(mut probe) = self.open(address, &self.config).await
            && let Some(mechanisms) = sasl::enabled_mechanisms(&mut probe).await
        {
            let protocol = if self.config.tls.is_some() { "SASL_SSL" } else { "SASL_PLAINTEXT" };
            let message = "the listener requires SASL authentication";
            return Error::new(ErrorKind::Authentication, message).with_hint(format!(
                "set security.protocol={protocol}, sasl.mechanism and the credentials in the \
                 client properties; the listener offers {mechanisms}"
            ));
        }
        closed_during(api.name)
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool")
            .field("config", &self.config)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

impl Broker {
    /// Waits for a permit. The timeouts of the calls that hold the permits bound the wait.
    async fn acquire(&self) -> SemaphorePermit<'_> {
        self.permits.acquire().await.expect("the semaphore is never closed")
    }

    /// Takes the most recently used connection, so that the surplus from a burst expires.
    fn take_idle(&self) -> Option<Session> {
        let now = Instant::now();
        let mut idle = self.idle.lock();
        idle.retain(|session| {
            now < session.used_at + IDLE_MAX && session.retire_at.is_none_or(|at| now < at)
        });
        idle.pop()
    }
}

fn closed_during(step: &str) -> Error {
    Error::new(ErrorKind::Unavailable, format!("the broker closed the connection during {step}"))
}

#[cfg(test)]
mod tests;
