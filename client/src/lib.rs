//! The Rust client for Ottla: a producer, a consumer and the complete administrative API.
//!
//! ```
//! # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let data = tempfile::tempdir()?;
//! # let server = server::Server::start_alone(data.path()).await?;
//! # let broker = server.http_address().to_string();
//! use client::consumer::AutoOffsetReset;
//! use client::{Client, Consumer, NewTopic, Producer, TopicName};
//! use std::time::Duration;
//!
//! // `broker` is any broker of the cluster, such as "localhost:8080". The client discovers the
//! // others from it.
//! let client = Client::new(std::slice::from_ref(&broker), Duration::from_secs(10));
//! let new = NewTopic { partitions: Some(3), ..NewTopic::default() };
//! client.create(&TopicName::new("orders")?, &new).await?;
//!
//! let producer = Producer::builder([&broker]).build()?;
//! let delivery = producer.send("orders", "ada", "tea").await?;
//! println!("appended at offset {}", delivery.await?.offset);
//!
//! let mut consumer = Consumer::builder([&broker])
//!     .group("billing")
//!     .topics(["orders"])
//!     .begin(AutoOffsetReset::Earliest)
//!     .build()?;
//! let record = consumer.next().await?;
//! assert_eq!((record.key_text(), record.text()), ("ada".into(), "tea".into()));
//! # consumer.close().await?;
//! # producer.close().await?;
//! # server.shutdown().await?;
//! # Ok(()) }
//! ```
//!
//! ```text
//!   Producer   writes records, with batching, ordering, retries and deduplication
//!   Consumer   reads records from manually assigned partitions, or as a member of a group
//!   Client     a method for each API call; uses any broker, and fails over when one is down
//!     ├── keys         reads, follows and conditionally writes the records of one key
//!     ├── queue        manages work queues, and runs their workers
//!     ├── transaction  writes records to several topics and commits offsets, atomically
//!     ├── call         one request, and whether it can be retried if its response is lost
//!     ├── error        why a call failed, and the outcome of a write: not appended, or unknown
//!     ├── identity     which addresses belong to the cluster that answered first
//!     ├── pending      the calls that have not completed yet, for progress reports
//!     └── leaders      a cache of each topic's partitions and their leaders
//! ```
//!
//! Invariant: a write that may have reached a broker is retried only if that is safe, because it
//! either has a [sequence number](Producer) or is idempotent.

mod activity;
mod address;
mod bootstrap;
mod brokers;
mod call;
mod condition;
mod connect_error;
pub mod consumer;
mod copies;
mod counts;
mod error;
mod group_admin;
mod groups;
mod guard;
mod identity;
mod json_record;
mod keyed_retry;
mod keys;
mod leaders;
mod line_stream;
mod pending;
pub mod producer;
pub mod queue;
mod search;
mod security;
mod tasks;
mod topics;
mod transaction;
mod transaction_admin;
mod users;

pub use address::address;
pub use brokers::{BalanceReport, Handshake, MovePlan, MoveTo};
pub use call::{Call, CallKind, CallResponse};
pub use condition::{Condition, Version};
pub use connect_error::ConnectError;
pub use consumer::Consumer;
pub use error::{Error, ErrorBody, NoResponse, NoResponseCause};
pub use group_admin::{Reset, ResetTo};
pub use groups::{Commit, Committed, Committer, Heartbeat, Joined, MemberAssignment, NewMember};
pub use keys::{Follow, HistoryOrder, HistoryPage, Key, KeyRecord, KeyWriteError, Written};
pub use pending::{PendingCall, PendingCalls};
pub use producer::Producer;
pub use protocol::api::Isolation;
pub use protocol::batch::Compression;
pub use protocol::{
    Assignor, ErrorCause, PartitionId, TopicName, TopicPartition, WriteOutcome, api,
};
pub use search::{Search, SearchEvent, SearchFilter};
pub use security::{Security, check_root_certificates, prepare_tls};
pub use topics::{
    Acks, AppendRequest, AppendResponse, FetchRequest, Fetched, LogOffsets, NewTopic, OffsetRange,
};
pub use transaction::{Transaction, TransactionBuilder};
pub use transaction_admin::TransactionQuery;

pub use users::{AccessDecision, AccessRule, QuotaEntry, UserUpdate};

use bootstrap::Bootstrap;
use identity::ClusterIdentity;
use parking_lot::RwLock;
use pending::Attempt;
use reqwest::Url;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The client skips a broker that does not accept a connection within this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a call may be pending before the client sends a liveness probe to its broker. The
/// interval doubles after each probe.
const PROBE_DELAY: Duration = Duration::from_secs(1);
/// The default timeout of a liveness probe. A broker that exceeds it is considered hung.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The minimum time that must remain to retry a rejected call, or a tenth of the call's timeout if
/// that is less. A later retry would probably replace the broker's error with a timeout.
const RETRY_MARGIN_MAX: Duration = Duration::from_secs(1);
/// The initial and maximum delay between two rounds of attempts over all brokers. The delay doubles
/// after each round.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// A client for a cluster, with a method for each API call. Clones share their connections and
/// their list of brokers.
///
/// A client stays in the first cluster that answers it, and skips any address of another.
#[derive(Debug, Clone)]
pub struct Client {
    http: reqwest::Client,
    /// The `host:port` of every known broker. The broker that responded most recently comes first.
    brokers: Arc<RwLock<Vec<String>>>,
    /// The addresses as the user specified them, for error messages.
    bootstrap_servers: String,
    identity: Arc<ClusterIdentity>,
    timeout: Duration,
    security: Security,
    /// `http` or `https`.
    scheme: &'static str,
    /// Whether requests may go to any host: there is no password, connections are encrypted, or the
    /// user specified `http://`.
    allows_remote_hosts: bool,
    /// Why no broker can be verified, on a machine without root certificates. Every call fails with
    /// it.
    root_certificate_error: Option<String>,
    /// How long a broker may take to show that it is up, before a slow call moves to another
    /// broker.
    probe_timeout: Duration,
    /// The record of the calls in progress, if they are tracked.
    pending: Option<PendingCalls>,
    /// The records of transactions that reads return.
    isolation: Isolation,
    /// The rack that the client is in, if fetches should use the replicas there.
    rack: Option<Arc<str>>,
    consent: guard::Consent,
}

impl Client {
    /// Creates a client without credentials, which connects on first use.
    ///
    /// `servers` lists one or more brokers of the cluster; see [`address()`] for the format.
    /// `timeout` limits each call, including its retries.
    pub fn new(servers: &[String], timeout: Duration) -> Self {
        let client = Self::secured(servers, timeout, &Security::default());
        client.expect("building a client without certificates cannot fail")
    }

    /// Creates a client for a cluster that requires TLS or authentication.
    ///
    /// The client sends a password only over TLS or to the local machine, unless an address in
    /// `servers` explicitly starts with `http://`.
    pub fn secured(
        servers: &[String],
        timeout: Duration,
        security: &Security,
    ) -> Result<Self, Error> {
        let has_scheme = |scheme: &str| {
            servers.iter().any(|server| server.trim_start().to_lowercase().starts_with(scheme))
        };
        let is_encrypted =
            security.authority.is_some() || security.certificate.is_some() || has_scheme("https:");
        let builder = || {
            reqwest::Client::builder()
                .no_proxy()
                .tls_info(true)
                .connect_timeout(CONNECT_TIMEOUT)
                .user_agent(concat!("ottla/", env!("CARGO_PKG_VERSION")))
        };
        let mut http = security.apply(builder(), is_encrypted)?.build();
        let root_certificate_error =
            http.is_err().then(check_root_certificates).and_then(Result::err);
        if root_certificate_error.is_some() {
            http = security.apply(builder(), false)?.build();
        }
        let http = http.map_err(|error| Error::NotSent(format!("certificates: {error}").into()))?;
        // An invalid address is reported when the client first tries to use it.
        let normalize = |server: &String| address(server).unwrap_or_else(|_invalid| server.clone());
        let brokers: Vec<String> = servers.iter().map(normalize).collect();
        Ok(Self {
            http,
            identity: ClusterIdentity::new(&brokers),
            brokers: Arc::new(RwLock::new(brokers)),
            bootstrap_servers: servers.join(", "),
            timeout,
            security: security.clone(),
            scheme: if is_encrypted { "https" } else { "http" },
            allows_remote_hosts: is_encrypted || security.user.is_none() || has_scheme("http:"),
            root_certificate_error,
            probe_timeout: PROBE_TIMEOUT,
            pending: None,
            isolation: Isolation::Committed,
            rack: None,
            consent: guard::Consent::None,
        })
    }

    /// Returns a builder for a producer that shares this client's connections, brokers and
    /// credentials. The builder has its own timeouts.
    pub fn producer(&self) -> producer::ProducerBuilder {
        producer::ProducerBuilder::new(Bootstrap::shared(self))
    }

    /// Returns a builder for a consumer that shares this client's connections, brokers and
    /// credentials. The builder has its own timeouts.
    pub fn consumer(&self) -> consumer::ConsumerBuilder {
        consumer::ConsumerBuilder::new(Bootstrap::shared(self))
    }

    /// Returns the addresses that the client was created with, separated by commas.
    pub fn bootstrap_servers(&self) -> &str {
        &self.bootstrap_servers
    }

    /// Returns the client's credentials and trusted CA certificates.
    pub fn security(&self) -> &Security {
        &self.security
    }

    /// Returns a copy of this client that uses `brokers`, which may be of another cluster, and
    /// `timeout`.
    pub fn with_brokers(&self, brokers: &[String], timeout: Duration) -> Self {
        let identity = ClusterIdentity::new(brokers);
        let brokers = Arc::new(RwLock::new(brokers.to_vec()));
        Self { brokers, identity, timeout, ..self.clone() }
    }

    /// Returns a client with another timeout, which shares its list of brokers with this one.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Returns a client that waits this long for a broker's liveness probe, instead of one second.
    ///
    /// A call that is slow makes the client probe its broker, and move to another if the probe
    /// times out. On a link that bulk transfers saturate, a short timeout would abandon transfers
    /// that are making progress.
    pub fn with_probe_timeout(&self, probe_timeout: Duration) -> Self {
        Self { probe_timeout, ..self.clone() }
    }

    /// Returns a client that records its calls in `pending` until they complete, as do the
    /// producers and consumers that share it. `None` disables tracking, which is the default.
    pub fn with_tracking(&self, pending: Option<PendingCalls>) -> Self {
        Self { pending, ..self.clone() }
    }

    /// Returns a client whose fetches, searches and timestamp lookups use this isolation level, as
    /// do the consumers that share it. The default is [`Isolation::Committed`].
    pub fn with_isolation(&self, isolation: Isolation) -> Self {
        Self { isolation, ..self.clone() }
    }

    /// Returns a client whose fetches may be served by an in-sync replica in `rack`, as may those
    /// of the consumers that share it. With an empty rack, which is the default, leaders serve all
    /// fetches.
    pub fn with_rack(&self, rack: &str) -> Self {
        Self { rack: (!rack.is_empty()).then(|| rack.into()), ..self.clone() }
    }

    /// Returns the isolation level of reads.
    pub fn isolation(&self) -> Isolation {
        self.isolation
    }

    /// Returns the `isolation` parameter to append to a query. The default is omitted.
    fn isolation_parameter(&self) -> &'static str {
        match self.isolation {
            Isolation::Committed => "",
            Isolation::Uncommitted => "&isolation=uncommitted",
        }
    }

    /// Returns the timeout of each call, including its retries.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Sends a request, and retries it after retriable errors until the client's timeout expires.
    /// Fails immediately if it cannot connect to any broker.
    pub async fn call(&self, call: &Call) -> Result<CallResponse, Error> {
        self.call_within(call, self.timeout).await
    }

    /// Sends a request, and retries it after retriable errors until `timeout` expires. Fails
    /// immediately if it cannot connect to any broker.
    pub async fn call_within(&self, call: &Call, timeout: Duration) -> Result<CallResponse, Error> {
        let deadline = Instant::now() + timeout;
        let retry_margin = RETRY_MARGIN_MAX.min(timeout / 10);
        let mut backoff = Backoff::default();
        let mut previous = None;
        loop {
            let error = match self.send(call, deadline).await {
                Ok(mut response) => {
                    response.is_retry |= previous.is_some();
                    return Ok(response);
                }
                Err(error) => error.with_previous(previous.take(), call.is_idempotent()),
            };
            let should_retry = error.is_retriable() && !matches!(error, Error::Unreachable { .. });
            let delay = backoff.next(error.retry_after());
            if !should_retry || Instant::now() + delay + retry_margin >= deadline {
                return Err(error);
            }
            previous = Some(error);
            sleep(delay).await;
        }
    }

    /// Sends a request without retrying error responses.
    ///
    /// Tries each broker in turn while that is safe: either no broker can have received the
    /// request, or it is idempotent. Brokers that appear hung are tried again until `deadline`,
    /// because they may only be slow.
    pub async fn send(&self, call: &Call, deadline: Instant) -> Result<CallResponse, Error> {
        self.check_preview(call)?;
        let attempt = self.pending.as_ref().and_then(|pending| pending.begin(call));
        let result = self.send_to_any(call, deadline, attempt.as_ref()).await;
        if let Some(attempt) = attempt {
            attempt.finish(result.as_ref().err());
        }
        result
    }

    async fn send_to_any(
        &self,
        call: &Call,
        deadline: Instant,
        attempt: Option<&Attempt<'_>>,
    ) -> Result<CallResponse, Error> {
        let mut is_retry = false;
        loop {
            let mut last_reason = NoResponse::from("no address was given".to_owned());
            let mut any_hung = false;
            let brokers = self.broker_order(call.preferred_broker());
            // Abandon a hung broker only if there is another broker and the request is safe to
            // repeat.
            let may_abandon = brokers.len() > 1 && call.is_idempotent();
            for broker in brokers {
                if let Some(attempt) = attempt {
                    attempt.set_broker(&broker);
                }
                let request = self.send_to(&broker, call, deadline);
                let result = tokio::select! {
                    result = request => result,
                    () = self.wait_until_hung(&broker), if may_abandon => {
                        any_hung = true;
                        Err(Error::Lost(NoResponse::timed_out(format!("{broker} does not respond"))))
                    }
                };
                let error = match result {
                    Ok(mut response) => {
                        self.prefer(&broker);
                        response.is_retry = is_retry;
                        return Ok(response);
                    }
                    Err(error) => error,
                };
                is_retry |= matches!(error, Error::Lost(_));
                if error.is_broker_specific() {
                    self.demote(&broker);
                }
                let reason = error.into_skip_reason(call.is_idempotent())?;
                // A failed handshake affects every broker, so it explains more than one broker that
                // is down.
                if !last_reason.obstacle.is_some_and(NoResponseCause::is_handshake_failure) {
                    last_reason = reason;
                }
            }
            if !any_hung || Instant::now() >= deadline {
                return Err(Error::Unreachable {
                    tried: self.bootstrap_servers.clone(),
                    why: last_reason,
                });
            }
        }
    }

    /// Completes when a liveness probe of `broker` times out. A slow call is not abandoned while
    /// its broker responds to probes.
    async fn wait_until_hung(&self, broker: &str) {
        let mut interval = PROBE_DELAY;
        loop {
            sleep(interval).await;
            // If the broker has no usable URL, the call has already failed and moved to the next
            // broker.
            let Ok(url) = self.url(broker, "/livez") else { return };
            let probe = self.http.execute(self.anonymous_get(url));
            if timeout(self.probe_timeout, probe).await.is_err() {
                return;
            }
            interval *= 2;
        }
    }

    /// Sends a request to one broker.
    async fn send_to(
        &self,
        broker: &str,
        call: &Call,
        deadline: Instant,
    ) -> Result<CallResponse, Error> {
        self.admit(broker, deadline).await?;
        let remaining = deadline.saturating_duration_since(Instant::now());
        let url = self.url(broker, &call.target(remaining)).map_err(Error::NotSent)?;
        let request = async {
            let response = self.execute(broker, call.build_request(url)).await?;
            CallResponse::read(broker, response).await
        };
        match timeout_at(deadline, request).await {
            Err(_elapsed) => {
                Err(Error::Lost(NoResponse::timed_out(format!("{broker} did not respond in time"))))
            }
            Ok(Err(error)) => Err(error),
            Ok(Ok(response)) if call.expects(&response) => Ok(response),
            Ok(Ok(response)) => Err(response.to_error(broker, call)),
        }
    }

    /// Builds the URL of `target` on `broker`. Fails if the address is invalid, or if the request
    /// cannot be sent there securely.
    fn url(&self, broker: &str, target: &str) -> Result<Url, NoResponse> {
        let address = address(broker)?;
        if let Some(reason) = self.root_certificate_error.clone() {
            return Err(NoResponse {
                why: reason,
                obstacle: Some(NoResponseCause::Certificate),
                before: None,
                connect_error: None,
            });
        }
        if !self.allows_remote_hosts && !address::is_loopback(&address) {
            let reason =
                format!("the password would be sent to {address} over an unencrypted connection");
            let obstacle = Some(NoResponseCause::ReadablePassword);
            return Err(NoResponse { why: reason, obstacle, before: None, connect_error: None });
        }
        let url = Url::parse(&format!("{}://{address}{target}", self.scheme));
        url.map_err(|error| format!("{broker}: {error}").into())
    }

    /// Adds broker addresses to the client's list, skipping those that it already has.
    pub fn add_brokers(&self, addresses: impl IntoIterator<Item = String>) {
        let mut brokers = self.brokers.write();
        for address in addresses {
            if !brokers.contains(&address) {
                brokers.push(address);
            }
        }
    }

    fn broker_order(&self, preferred: Option<&str>) -> Vec<String> {
        let mut brokers = self.brokers.read().clone();
        if let Some(preferred) = preferred {
            brokers.retain(|broker| broker != preferred);
            brokers.insert(0, preferred.to_owned());
        }
        brokers
    }

    fn prefer(&self, broker: &str) {
        let mut brokers = self.brokers.write();
        if let Some(index) = brokers.iter().position(|known| known == broker) {
            brokers.swap(0, index);
        }
    }

    fn demote(&self, broker: &str) {
        let mut brokers = self.brokers.write();
        if brokers.first().is_some_and(|first| first == broker) {
            brokers.rotate_left(1);
        }
    }
}

/// An exponential backoff between retries, from 50 ms up to 1 s.
#[derive(Debug)]
pub struct Backoff(Duration);

impl Default for Backoff {
    fn default() -> Self {
        Self(BACKOFF.0)
    }
}

impl Backoff {
    /// Returns the next delay. A delay requested by the broker (`requested`) takes precedence, but
    /// is capped at 1 s.
    pub fn next(&mut self, requested: Option<Duration>) -> Duration {
        let current = self.0;
        self.0 = (current * 2).min(BACKOFF.1);
        requested.map_or(current, |requested| requested.min(BACKOFF.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    fn client(servers: &[&str]) -> Client {
        let servers: Vec<String> = servers.iter().map(|&server| server.to_owned()).collect();
        Client::new(&servers, Duration::from_secs(1))
    }

    #[test]
    fn last_responding_broker_is_tried_first() {
        let client = client(&["a:1", "b:1", "c:1"]);
        client.prefer("c:1");
        assert_eq!(client.broker_order(None), ["c:1", "b:1", "a:1"]);
        client.demote("c:1");
        assert_eq!(client.broker_order(None), ["b:1", "a:1", "c:1"]);
        assert_eq!(client.broker_order(Some("x:1")), ["x:1", "b:1", "a:1", "c:1"]);
    }

    #[test]
    fn discovered_brokers_are_deduplicated() {
        let client = client(&["a:1"]);
        client.add_brokers(["a:1".to_owned(), "b:1".to_owned()]);
        assert_eq!(client.broker_order(None), ["a:1", "b:1"]);
    }

    #[test]
    fn retry_backoff_grows_up_to_a_limit() {
        let mut backoff = Backoff::default();
        let delays: Vec<_> = (0..7).map(|_| backoff.next(None).as_millis()).collect();
        assert_eq!(delays, [50, 100, 200, 400, 800, 1000, 1000]);
        let requested = Some(Duration::from_mins(1));
        assert_eq!(backoff.next(requested), Duration::from_secs(1));
    }

    #[tokio::test]
    async fn client_skips_a_hung_broker_and_retries_it_later() {
        let hung = listen().await;
        let live = listen().await;
        let servers = [&hung, &live].map(|listener| listener.local_addr().unwrap().to_string());
        let client = Client::new(&servers, Duration::from_mins(5));
        let serve = async {
            // At first this broker hangs too: it responds to neither the call nor the liveness
            // probe.
            let _ignored = [live.accept().await.unwrap(), live.accept().await.unwrap()];
            loop {
                let (mut socket, _) = live.accept().await.unwrap();
                let mut request = [0; 1024];
                assert!(socket.read(&mut request).await.unwrap() > 0);
                let response =
                    b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\nconnection: close\r\n\r\n{}";
                socket.write_all(response).await.unwrap();
            }
        };
        let call = Call::get("/v1/cluster");
        tokio::select! {
            response = client.call(&call) => assert_eq!(response.unwrap().body(), "{}"),
            () = serve => {}
        }
        assert_eq!(
            client.broker_order(None)[0],
            servers[1],
            "the responding broker is tried first"
        );
    }

    async fn listen() -> TcpListener {
        TcpListener::bind("127.0.0.1:0").await.unwrap()
    }

    #[tokio::test]
    async fn broker_error_is_reported_when_the_retry_times_out() {
        let listener = listen().await;
        let server = listener.local_addr().unwrap().to_string();
        let client = Client::new(&[server], Duration::from_secs(1));
        let serve = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            assert!(socket.read(&mut request).await.unwrap() > 0);
            let body = r#"{"error_code":50305,"message":"no quorum","retriable":true}"#;
            let length = body.len();
            let response = format!("HTTP/1.1 503 \r\ncontent-length: {length}\r\n\r\n{body}");
            socket.write_all(response.as_bytes()).await.unwrap();
            // The retry gets no response.
            std::future::pending::<()>().await;
        };
        let call = Call::get("/v1/cluster");
        tokio::select! {
            response = client.call(&call) => assert_eq!(response.unwrap_err().to_string(), "no quorum"),
            () = serve => {}
        }
    }

    #[tokio::test]
    async fn plaintext_password_requires_loopback_or_explicit_http() {
        let user = Security::parse_credentials("alice:secret");
        let security = Security { user, ..Security::default() };
        let connect = |server: &str| {
            Client::secured(&[server.to_owned()], Duration::from_secs(1), &security).unwrap()
        };
        let client = connect("a.example:8080");
        let rejection = client.url("a.example:8080", "/livez").unwrap_err();
        assert_eq!(rejection.obstacle, Some(NoResponseCause::ReadablePassword));
        let error = client.call(&Call::get("/v1/cluster")).await.unwrap_err();
        assert_eq!(error.no_response_cause(), Some(NoResponseCause::ReadablePassword));
        assert!(!error.is_transient(), "a retry does not help");
        client.url("localhost:8080", "/livez").unwrap();
        connect("http://a.example:8080").url("a.example:8080", "/livez").unwrap();
        // A cluster reached through a loopback address may advertise remote brokers.
        connect("127.0.0.1:8080").url("b.example:8080", "/livez").unwrap_err();
    }

    #[tokio::test]
    async fn closed_connection_is_distinguished_from_refused_connection() {
        let listener = listen().await;
        let server = listener.local_addr().unwrap().to_string();
        let close_connections = async {
            loop {
                let (mut socket, _) = listener.accept().await.unwrap();
                assert!(socket.read(&mut [0; 1024]).await.unwrap() > 0);
            }
        };
        let client = client(&[&server]);
        tokio::select! {
            result = client.cluster() => {
                assert_eq!(result.unwrap_err().no_response_cause(), Some(NoResponseCause::NotHttp));
            }
            () = close_connections => {}
        }
    }

    #[tokio::test]
    async fn unreachable_cluster_fails_immediately() {
        let client = client(&["127.0.0.1:1"]);
        let error = client.call(&Call::get("/v1/cluster")).await.unwrap_err();
        assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
        assert_eq!(error.no_response_cause(), None, "the port is closed");
        assert!(error.to_string().contains("127.0.0.1:1"), "{error}");
    }
}
