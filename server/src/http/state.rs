//! What every handler has at hand: the broker, the limits, and the counts that the limits bound.

use super::access::Access;
use super::console::Console;
use super::limits::Limits;
use super::metrics::HttpMetrics;
use super::options::HttpOptions;
use super::shared_chunks::SharedChunks;
use super::stream_pace::StreamPace;
use crate::broker::{Broker, LogEnds, LoginPolicy};
use crate::callers::Inflations;
use crate::callers::{Budget, Place, Places, Purse};
use crate::callers::{Caller, Callers};
use crate::error::{Error, ErrorKind};
use crate::security::Tls;
use crate::tasks::Tasks;
use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap, HeaderName, HeaderValue, Method};
use raft::NodeId;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Where the partition's leader is.
const LEADER: HeaderName = HeaderName::from_static("leader");
/// The term of the leader that answered.
const LEADER_EPOCH: HeaderName = HeaderName::from_static("leader-epoch");

/// How long a request may take that does not say.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// The state of the HTTP interface; clones are the same.
#[derive(Clone)]
pub(super) struct HttpState(Arc<Inner>);

/// What a [`HttpState`] derefs to.
pub(super) struct Inner {
    /// What all calls go to.
    pub(super) broker: Broker,
    /// What is taken at most.
    pub(super) limits: Limits,
    /// What this node is called, and whose pages may use it.
    pub(super) access: Access,
    /// Its pages for a browser.
    pub(super) console: Console,
    /// What this node shows its callers, if connections are encrypted.
    pub(super) tls: Option<Arc<Tls>>,
    /// Who is connected.
    pub(super) callers: Arc<Callers>,
    /// What `/metrics` tells.
    pub(super) metrics: HttpMetrics,
    /// Cancelled once the node is shutting down.
    pub(super) stopping: CancellationToken,
    /// The API's description.
    pub(super) openapi: bytes::Bytes,
    /// What goes on beside the requests.
    pub(super) tasks: Tasks,
    /// How often streams that follow a log get a chunk.
    pub(super) stream_pace: StreamPace,
    pub(super) shared_chunks: SharedChunks,
    requests: Places,
    reads: Places,
    bodies: Budget,
    answers: Budget,
}

/// The budget of the answer to a request.
pub(super) struct Answers(pub(super) Budget);

impl Deref for HttpState {
    type Target = Inner;
    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl HttpState {
    /// The state of a node's HTTP interface.
    pub(super) fn new(
        broker: Broker,
        HttpOptions { limits, access, console, other_metrics, tls }: HttpOptions,
        stopping: CancellationToken,
        openapi: bytes::Bytes,
    ) -> Self {
        let turns = Inflations::new(limits.inflations_max, limits.inflation_wait_max);
        let turns = Arc::new(turns);
        let budget = |most, what| Budget::new(vec![Purse::new(most, what)], Arc::clone(&turns));
        let follows = Places::new(limits.follows_max, "streams that follow a log");
        let bodies = budget(limits.bodies_bytes_max, "the bytes of request bodies");
        let answers = budget(limits.answers_bytes_max, "the bytes of answers");
        let metrics = HttpMetrics::new(&broker, &bodies, &answers, other_metrics, tls.clone());
        Self(Arc::new(Inner {
            requests: Places::new(limits.requests_max, "requests being answered"),
            reads: Places::new(limits.reads_max, "requests that read being answered"),
            bodies,
            answers: answers.with_follows(&follows),
            stream_pace: StreamPace::new(),
            shared_chunks: SharedChunks::default(),
            callers: Arc::new(Callers::new(limits.of_caller())),
            access,
            console,
            tls,
            metrics,
            broker,
            limits,
            stopping,
            openapi,
            tasks: Tasks::new(),
        }))
    }

    /// The place of one more request being answered. Those that may wait for something to come have
    /// places of their own, so that they leave room for the others; and an address has a part of them only.
    pub(super) fn admit(&self, request: &Request) -> Result<Place, Error> {
        let reads = matches!(*request.method(), Method::GET | Method::HEAD)
            || request.uri().path().ends_with("/heartbeat");
        let of_all = if reads { &self.reads } else { &self.requests };
        let of_address = request.extensions().get::<Caller>().map(|caller| caller.seats(reads));
        Place::take(of_address.into_iter().chain([of_all]))
    }

    /// The budget of a request's body.
    pub(super) fn bodies(&self, of: &Extensions) -> Budget {
        of.get::<Caller>().map_or_else(|| self.bodies.clone(), |who| who.bodies(&self.bodies))
    }

    /// The budget of a request's answer.
    pub(super) fn answers(&self, of: &Extensions) -> Budget {
        of.get::<Caller>().map_or_else(|| self.answers.clone(), |who| who.answers(&self.answers))
    }

    /// How long a request waits that asks for `wait_ms`.
    pub(super) fn wait(&self, wait_ms: u64) -> Result<Duration, Error> {
        let (wait, most) = (Duration::from_millis(wait_ms), self.limits.wait_max);
        if wait > most {
            let message = format!("wait_ms {wait_ms}: at most {} is taken", most.as_millis());
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        Ok(wait)
    }

    /// When a request is to be answered that asks for `timeout_ms`.
    pub(super) fn deadline(&self, timeout_ms: Option<u64>) -> Result<Instant, Error> {
        let timeout = timeout_ms.map_or(TIMEOUT_DEFAULT, Duration::from_millis);
        if timeout > self.limits.timeout_max {
            let message = format!(
                "timeout_ms {}: at most {} is taken",
                timeout.as_millis(),
                self.limits.timeout_max.as_millis()
            );
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        Ok(Instant::now() + timeout)
    }

    /// The error of a request that came, or waited, while the node is shutting down.
    pub(super) fn closing() -> Error {
        Error::new(ErrorKind::ShuttingDown, "this node is shutting down; ask another one")
    }

    /// How the nodes of this cluster are reached.
    pub(super) fn scheme(&self) -> &'static str {
        if self.0.tls.as_ref().is_some_and(|tls| !tls.takes_plain()) { "https" } else { "http" }
    }

    /// Refuses changes of users and rules on a node that does not go by them.
    pub(super) fn check_secured(&self) -> Result<(), Error> {
        if self.broker.access().policy() != LoginPolicy::Open {
            return Ok(());
        }
        let message =
            "this node lets everybody do everything: users and rules take effect with --secure";
        Err(Error::new(ErrorKind::PolicyViolation, message))
    }

    /// Tells a caller who leads, so that it goes straight there next time.
    pub(super) fn name_leader(&self, headers: &mut HeaderMap, leader: NodeId, epoch: u64) {
        let text = match self.broker.cluster().http_address(leader) {
            Some(address) => format!("{leader}; url=\"{}://{address}\"", self.scheme()),
            None => leader.to_string(),
        };
        if let Ok(value) = HeaderValue::from_str(&text) {
            headers.insert(LEADER, value);
        }
        headers.insert(LEADER_EPOCH, epoch.into());
    }

    /// Keeps a TLS client on TLS when it follows the `Leader` header of a node that also accepts plain connections.
    pub(super) fn link_leader_by_tls(&self, headers: &mut HeaderMap) {
        if self.scheme() == "http"
            && let Some(leader) = headers.get_mut(LEADER)
            && let Ok(text) = leader.to_str()
            && let Ok(encrypted) = text.replacen("\"http://", "\"https://", 1).parse()
        {
            *leader = encrypted;
        }
    }

    /// Tells of the ends of a partition and of its leader.
    pub(super) fn name_tail(&self, headers: &mut HeaderMap, tail: &LogEnds) {
        headers.insert(super::response::LOG_START_OFFSET, tail.log_start.into());
        headers.insert(super::response::HIGH_WATERMARK, tail.high_watermark.into());
        self.name_leader(headers, tail.leader, tail.leader_epoch);
    }
}

impl FromRequestParts<HttpState> for Answers {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &HttpState) -> Result<Self, Error> {
        Ok(Self(state.answers(&parts.extensions)))
    }
}
