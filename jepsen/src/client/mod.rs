//! A test client that reports exactly what it knows about each request. It never retries, not even
//! in the HTTP library, so each request has one outcome.
//!
//! | event | outcome of a write | outcome of a read |
//! |---|---|---|
//! | the connection was refused, so the request was never sent | `fail` | `fail` |
//! | an error whose `outcome` is `not_appended` | `fail` | `fail` |
//! | an error whose `outcome` is `unknown` | `info` | `fail` |
//! | a timeout, a broken connection or a malformed response | `info` | `fail` |
//!
//! A read has no side effects, so its failure is always definite.

mod group;
mod growth;
mod http;
mod kafka;
mod keys;
pub mod payload;
mod queue;
mod schema;
pub(crate) mod tls;
mod topic;
mod transaction;
mod transaction_record;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use raft::transport::Network;
use reqwest::header::HeaderMap;
use reqwest::{Method, Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::cluster::{RACK, error_chain, scheme};
use crate::history::{Key, Kind, ProducerStamp, ReadMode};
use crate::timeouts::scaled_by_load;

use ::client::Security;
pub use group::MemberAssignment;
use http::{Http, NoResponseError, PendingRequest};
use kafka::{Connections, KafkaClient};
pub(crate) use kafka::{DelayedEnd, ShareConsumer};
pub use kafka::{Session, TransactionClient};
pub(crate) use keys::{KeyChange, KeyUpdate, KeyValue};
pub use topic::AdminOutcome;
pub use transaction_record::TransactionRecord;

/// How long the client waits for a response after the broker's deadline.
const RESPONSE_GRACE: Duration = Duration::from_millis(500);
/// The connection timeout. A network partition drops connection attempts without a response.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The error codes for an unknown member, a stale generation, and a member that another has
/// replaced.
const FENCED_CODES: [u64; 3] = [40403, 40905, 40906];

/// The outcome of an unsuccessful request, as far as the client knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The request had no effect and never will.
    Fail(String),
    /// The request had no effect, because the caller is not a member of the group or its generation
    /// is stale.
    Gone(String),
    /// The request had no effect, and the caller must rejoin because the group is rebalancing or
    /// has rebalanced.
    JoinAnew(String),
    /// The request may or may not have taken effect.
    Info(String),
    /// The requested offset is outside the log's range.
    OutOfRange {
        /// The log start offset.
        log_start: Option<u64>,
        /// The offset after the last committed record.
        high_watermark: Option<u64>,
    },
}

impl Failure {
    /// Returns the type of the completion event for this failure.
    pub fn kind(&self) -> Kind {
        match self {
            Self::Fail(_) | Self::Gone(_) | Self::JoinAnew(_) | Self::OutOfRange { .. } => {
                Kind::Fail
            }
            Self::Info(_) => Kind::Info,
        }
    }

    /// Returns the error message.
    pub fn into_message(self) -> String {
        match self {
            Self::Fail(reason)
            | Self::Gone(reason)
            | Self::JoinAnew(reason)
            | Self::Info(reason) => reason,
            Self::OutOfRange { .. } => "out of range".to_owned(),
        }
    }
}

/// The response to an append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The offset of each record.
    pub offsets: Vec<u64>,
    /// The partition state reported in the response.
    pub told: ReportedState,
}

/// The partition state that a response reports in addition to its payload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportedState {
    /// The leader that responded.
    pub leader: Option<u8>,
    /// The term of the leader.
    pub term: Option<u64>,
    /// The offset after the last committed record.
    pub high_watermark: Option<u64>,
    /// The log start offset.
    pub log_start: Option<u64>,
}

/// The response to a fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedPage {
    /// The offset and value of each record. A value that is not a string is given as JSON text.
    pub records: Vec<(u64, String)>,
    /// The offset for the next fetch.
    pub next: u64,
    /// The partition state reported in the response.
    pub told: ReportedState,
}

/// The parameters of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchOptions {
    /// The first offset to fetch.
    pub from: u64,
    /// The maximum number of records.
    pub records_max: u32,
    /// How long the broker waits for the first record.
    pub wait: Duration,
    /// The consistency level of the read.
    pub mode: ReadMode,
}

#[derive(Deserialize)]
struct AppendBody {
    offsets: Vec<OffsetOrError>,
}

#[derive(Deserialize)]
struct OffsetOrError {
    offset: Option<u64>,
}

#[derive(Deserialize)]
struct FetchBody {
    records: Vec<Record>,
    next_offset: u64,
}

#[derive(Deserialize)]
struct Record {
    offset: u64,
    #[serde(default)]
    value: Value,
}

/// A test client with its own connections.
#[derive(Clone, Debug)]
pub struct Client {
    http: Http,
    addresses: Vec<(u8, SocketAddr)>,
    topic: String,
    /// The broker-side request timeout on an idle machine.
    base_timeout: Duration,
    /// The broker-side request timeout, extended for the load on this machine.
    timeout: Duration,
    /// The number of distinct record keys, or `None` for records without keys.
    keys: Option<u64>,
    /// If set, the client uses the Kafka protocol for appends, reads and group membership.
    kafka: Option<Arc<KafkaClient>>,
    /// The client's credentials and trusted CA certificate.
    security: Security,
}

impl Client {
    /// Creates a client whose broker-side request timeout is `base_timeout`, extended if the
    /// machine is busy.
    pub fn new(
        addresses: Vec<(u8, SocketAddr)>,
        topic: &str,
        source: Option<IpAddr>,
        base_timeout: Duration,
    ) -> io::Result<Self> {
        Self::secured(addresses, topic, source, base_timeout, Security::default())
    }

    /// Creates a client that uses the credentials and CA certificate in `security`, if it has any.
    pub fn secured(
        addresses: Vec<(u8, SocketAddr)>,
        topic: &str,
        source: Option<IpAddr>,
        base_timeout: Duration,
        security: Security,
    ) -> io::Result<Self> {
        let timeout = scaled_by_load(base_timeout);
        let builder =
            security.apply(reqwest::Client::builder(), false).map_err(io::Error::other)?;
        let http = builder
            .local_address(source)
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(timeout + scaled_by_load(RESPONSE_GRACE))
            .retry(reqwest::retry::never())
            .no_proxy()
            .build()
            .map_err(io::Error::other)?;
        let http = Http::Tcp(http);
        let topic = topic.to_owned();
        let keys = None;
        let kafka = None;
        Ok(Self { http, addresses, topic, base_timeout, timeout, keys, kafka, security })
    }

    /// Creates a client in a simulated network, with `base_timeout` as the broker-side request
    /// timeout.
    pub fn simulated(
        addresses: Vec<(u8, SocketAddr)>,
        topic: &str,
        network: Arc<dyn Network>,
        base_timeout: Duration,
    ) -> io::Result<Self> {
        let security = Security::default();
        let builder = security.apply(reqwest::Client::builder(), false);
        let builder = builder.map_err(io::Error::other)?.build().map_err(io::Error::other)?;
        let http = Http::simulated(builder, network, base_timeout + RESPONSE_GRACE);
        let keys = None;
        let kafka = None;
        let topic = topic.to_owned();
        let timeout = base_timeout;
        Ok(Self { http, addresses, topic, base_timeout, timeout, keys, kafka, security })
    }

    /// Sets the number of distinct record keys.
    pub fn with_keys(self, keys: Option<u64>) -> Self {
        Self { keys, ..self }
    }

    /// Makes the client use the Kafka protocol at `addresses` for appends, reads and group
    /// membership.
    pub fn with_kafka(self, addresses: Vec<(u8, SocketAddr)>) -> Self {
        let network = self.http.network();
        let connections =
            Connections::new(addresses, (None, network), self.security.clone(), self.timeout);
        let kafka = KafkaClient::new(connections, &self.topic);
        Self { kafka: Some(Arc::new(kafka)), ..self }
    }

    /// Returns a copy of this client with its own connections.
    pub fn with_new_connections(&self, source: Option<IpAddr>) -> io::Result<Self> {
        let addresses = self.addresses.clone();
        let security = self.security.clone();
        let client = match self.http.with_new_connections() {
            Some(http) => Self { http, ..self.clone() },
            None => Self::secured(addresses, &self.topic, source, self.base_timeout, security)?,
        };
        let kafka = self.kafka.as_ref();
        let kafka = kafka.map(|kafka| Arc::new(kafka.with_new_connections(source, client.timeout)));
        Ok(Self { kafka, ..client.with_keys(self.keys) })
    }

    /// Returns the consistency level that this client provides for a read in the `requested` mode.
    pub fn mode(&self, requested: ReadMode) -> ReadMode {
        // A Kafka protocol fetch does not confirm leadership.
        if self.kafka.is_some() { ReadMode::Local } else { requested }
    }

    /// Returns the IDs of the nodes that this client can contact.
    pub fn nodes(&self) -> Vec<u8> {
        self.addresses.iter().map(|(id, _)| *id).collect()
    }

    fn request_to(&self, method: Method, node: u8, path: &str) -> PendingRequest {
        self.root_request(method, node, &format!("v1/{path}"))
    }

    fn root_request(&self, method: Method, node: u8, path: &str) -> PendingRequest {
        let address = self.addresses.iter().find(|(id, _)| *id == node);
        let address = address.map_or_else(String::new, |(_, address)| address.to_string());
        let scheme = scheme(&self.security);
        self.http.request(method, format!("{scheme}://{address}/{path}"))
    }

    fn partition_request(
        &self,
        method: Method,
        node: u8,
        key: Key,
        suffix: &str,
    ) -> PendingRequest {
        let topic = &self.topic;
        let partition = key.0;
        self.request_to(method, node, &format!("topics/{topic}/partitions/{partition}{suffix}"))
    }

    /// Appends one batch through `node`. With a `stamp` the append is idempotent, so resending it
    /// creates no duplicates.
    pub async fn append(
        &self,
        node: u8,
        key: Key,
        payloads: &[String],
        stamp: Option<ProducerStamp>,
    ) -> Result<Appended, Failure> {
        if let Some(kafka) = &self.kafka {
            return kafka.append(node, key, payloads, stamp).await;
        }
        let record = |text: &String| match self.keys.and_then(|n| payload::record_key(text, n)) {
            Some(key) => json!({"key": key, "value": text}),
            None => json!({"value": text}),
        };
        let records: Vec<Value> = payloads.iter().map(record).collect();
        let suffix = format!("/records?timeout_ms={}", self.timeout.as_millis());
        let mut request = self.partition_request(Method::POST, node, key, &suffix);
        if let Some(ProducerStamp { id, epoch, seq }) = stamp {
            request = request.header("producer-id", format!("jepsen-{id}"));
            request = request.header("producer-epoch", epoch);
            request = request.header("producer-seq", seq);
        }
        let response = request.json(&json!({"records": records})).send().await;
        let response = response.map_err(|error| classify_no_response(&error))?;
        let state = ReportedState::from_headers(response.headers());
        if response.status() != StatusCode::OK {
            return Err(classify_response(response).await);
        }
        let offsets: AppendBody =
            response.json().await.map_err(|error| Failure::Info(error_chain(&error)))?;
        let offsets: Option<Vec<u64>> = offsets.offsets.iter().map(|entry| entry.offset).collect();
        match offsets {
            Some(offsets) if offsets.len() == payloads.len() => {
                Ok(Appended { offsets, told: state })
            }
            _ => Err(Failure::Info(format!(
                "the 200 response does not contain {} offsets",
                payloads.len()
            ))),
        }
    }

    /// Appends each record in its own pipelined request, which must preserve their order. Over HTTP
    /// the records are sent as one batch instead.
    pub async fn append_pipelined(
        &self,
        node: u8,
        key: Key,
        payloads: &[String],
    ) -> Result<Appended, Failure> {
        match &self.kafka {
            Some(kafka) => kafka.append_pipelined(node, key, payloads).await,
            None => self.append(node, key, payloads, None).await,
        }
    }

    /// Returns whether the client uses the Kafka protocol, and so can have several requests in
    /// flight on one connection.
    pub fn uses_kafka(&self) -> bool {
        self.kafka.is_some()
    }

    /// Fetches a page of records through `node`.
    pub async fn fetch(
        &self,
        node: u8,
        key: Key,
        options: FetchOptions,
    ) -> Result<FetchedPage, Failure> {
        if let Some(kafka) = &self.kafka {
            return kafka.fetch(node, key, options).await;
        }
        let FetchOptions { from, records_max, wait, mode } = options;
        // Half of the local reads may be served by a follower.
        let allows_follower = mode == ReadMode::Local && from % 2 == 1;
        let rack = if allows_follower { format!("&rack={RACK}") } else { String::new() };
        let mode = match mode {
            ReadMode::Linearizable => "linearizable",
            ReadMode::Local => "leader",
        };
        let wait = wait.as_millis();
        let suffix = format!(
            "/records?offset={from}&max_records={records_max}&wait_ms={wait}&read={mode}{rack}"
        );
        let response = self.partition_request(Method::GET, node, key, &suffix).send().await;
        let response = response.map_err(|error| Failure::Fail(error_chain(&error)))?;
        let state = ReportedState::from_headers(response.headers());
        match response.status() {
            StatusCode::OK => {}
            StatusCode::RANGE_NOT_SATISFIABLE => {
                let ReportedState { log_start, high_watermark, .. } = state;
                return Err(Failure::OutOfRange { log_start, high_watermark });
            }
            _ => return Err(into_definite(classify_response(response).await)),
        }
        let page: FetchBody =
            response.json().await.map_err(|error| Failure::Fail(error_chain(&error)))?;
        let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let records = page.records.into_iter().map(|record| (record.offset, text(record.value)));
        // The checker would attribute a follower's older offsets to the leader, so only its records
        // are checked.
        let state = if allows_follower { ReportedState::default() } else { state };
        Ok(FetchedPage { records: records.collect(), next: page.next_offset, told: state })
    }

    /// Returns the end offset of a partition, using a read that confirms leadership.
    pub async fn latest(&self, node: u8, key: Key) -> Result<ReportedState, Failure> {
        if let Some(kafka) = &self.kafka {
            return kafka.end_offset(node, key).await;
        }
        let request = self.partition_request(Method::HEAD, node, key, "?read=linearizable");
        let response = request.send().await.map_err(|error| Failure::Fail(error_chain(&error)))?;
        let status = response.status();
        if status != StatusCode::OK {
            return Err(Failure::Fail(status.to_string()));
        }
        Ok(ReportedState::from_headers(response.headers()))
    }
}

impl ReportedState {
    fn from_headers(headers: &HeaderMap) -> Self {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let number = |name| text(name).and_then(|text| text.parse().ok());
        let leader =
            text("leader").and_then(|leader| leader.split(';').next()?.trim().parse().ok());
        Self {
            leader,
            term: number("leader-epoch"),
            high_watermark: number("high-watermark"),
            log_start: number("log-start-offset"),
        }
    }
}

async fn send<T: DeserializeOwned>(request: PendingRequest) -> Result<T, Failure> {
    let response = request.send().await.map_err(|error| classify_no_response(&error))?;
    parse_response(response).await
}

async fn parse_response<T: DeserializeOwned>(response: Response) -> Result<T, Failure> {
    if !response.status().is_success() {
        return Err(classify_response(response).await);
    }
    response.json().await.map_err(|error| Failure::Info(error_chain(&error)))
}

/// Classifies a write that received no response.
fn classify_no_response(error: &NoResponseError) -> Failure {
    if error.may_have_arrived {
        Failure::Info(error_chain(error))
    } else {
        Failure::Fail(error_chain(error))
    }
}

/// Classifies a write that received an error response.
async fn classify_response(response: Response) -> Failure {
    let status = response.status();
    let Ok(text) = response.text().await else {
        return Failure::Info(format!("{status} with an incomplete response body"));
    };
    let body: Option<Value> = serde_json::from_str(&text).ok();
    let outcome = body.as_ref().and_then(|body| body.get("outcome")).and_then(Value::as_str);
    let message = body.as_ref().and_then(|body| body.get("message")).and_then(Value::as_str);
    let code = body.as_ref().and_then(|body| body.get("error_code")).and_then(Value::as_u64);
    let reason = format!("{status}: {}", message.unwrap_or(&text));
    match (outcome, code) {
        (Some("not_appended"), Some(code)) if FENCED_CODES.contains(&code) => Failure::Gone(reason),
        (Some("not_appended"), _) => Failure::Fail(reason),
        _ => Failure::Info(reason),
    }
}

fn into_definite(failure: Failure) -> Failure {
    match failure {
        Failure::Info(reason) => Failure::Fail(reason),
        definite @ (Failure::Fail(_)
        | Failure::Gone(_)
        | Failure::JoinAnew(_)
        | Failure::OutOfRange { .. }) => definite,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Returns the result of an append to a server that responds with the given status and body.
    /// With `None`, the server closes the connection without responding.
    async fn append_with_response(response: Option<(&str, &str)>) -> Result<Appended, Failure> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let timeout = Duration::from_mins(1);
        let client = Client::new(vec![(1, address)], "t", None, timeout).unwrap();
        let server = async {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut buffer = [0; 4096];
            assert!(socket.read(&mut buffer).await.unwrap() > 0);
            if let Some((status, body)) = response {
                let length = body.len();
                let headers = "content-type: application/json\r\nconnection: close\r\n";
                let text =
                    format!("HTTP/1.1 {status}\r\n{headers}content-length: {length}\r\n\r\n{body}");
                socket.write_all(text.as_bytes()).await.unwrap();
            }
        };
        let texts = ["a".to_owned()];
        tokio::join!(client.append(1, Key(0), &texts, None), server).0
    }

    #[tokio::test]
    async fn write_failure_is_definite_only_if_the_broker_reports_it() {
        let result = append_with_response(Some(("200 OK", r#"{"offsets":[{"offset":7}]}"#))).await;
        assert_eq!(result.unwrap().offsets, [7]);
        let rejection = r#"{"message":"no leader","outcome":"not_appended"}"#;
        let failure = append_with_response(Some(("503 X", rejection))).await.unwrap_err();
        assert!(matches!(failure, Failure::Fail(reason) if reason.ends_with("no leader")));
        for ambiguous in [
            Some(("504 X", r#"{"message":"m","outcome":"unknown"}"#)),
            Some(("500 X", "what?")),
            Some(("200 OK", r#"{"offsets":[]}"#)),
            None,
        ] {
            let failure = append_with_response(ambiguous).await.unwrap_err();
            assert!(matches!(failure, Failure::Info(_)), "{ambiguous:?}: {failure:?}");
        }
    }

    #[tokio::test]
    async fn refused_connection_is_a_definite_failure() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        drop(listener);
        let client = Client::new(vec![(1, address)], "t", None, Duration::from_secs(1)).unwrap();
        let failure = client.append(1, Key(0), &["a".to_owned()], None).await.unwrap_err();
        assert!(matches!(failure, Failure::Fail(_)), "{failure:?}");
    }
}
