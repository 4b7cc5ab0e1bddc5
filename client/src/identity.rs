//! Keeps a client in one cluster: the first that answers it.
//!
//! An advertised address may lead elsewhere, as `127.0.0.1:8080` does at the near end of a tunnel.
//! The client therefore probes an address, without its password, before it first uses it. Every
//! request also names the cluster, so that a node that takes over the address later refuses it.

use crate::{Call, CallResponse, Client, Error, NoResponse};
use parking_lot::Mutex;
use reqwest::header::{AUTHORIZATION, HeaderName, HeaderValue};
use reqwest::{Request, Response, StatusCode, Url};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const CLUSTER_ID: HeaderName = HeaderName::from_static("cluster-id");
/// The header's value in a request of a client that does not know its cluster yet.
const ANY_CLUSTER: HeaderValue = HeaderValue::from_static("*");
/// The header's value in the refusal of a node of another cluster.
const OTHER_CLUSTER: &str = "other";
/// How long an address counts as that of another cluster, before it is probed again.
const FOREIGN_AGE_MAX: Duration = Duration::from_secs(5);
/// How long an advertised address may take to show its cluster, before a call moves on.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of addresses at which all verdicts are forgotten.
const VERDICTS_MAX: usize = 4096;

/// The cluster of a client and its clones, and what they know about each address.
#[derive(Debug)]
pub(crate) struct ClusterIdentity {
    /// The addresses that the user specified.
    given: Vec<String>,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    id: Option<HeaderValue>,
    verdicts: HashMap<String, (Verdict, Instant)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// The broker is in the cluster, and checks the header of every request.
    Same,
    Foreign,
}

impl Known {
    fn verdict(&self, broker: &str) -> Option<Verdict> {
        let (verdict, at) = self.verdicts.get(broker)?;
        (*verdict == Verdict::Same || at.elapsed() < FOREIGN_AGE_MAX).then_some(*verdict)
    }

    /// Records the cluster that `broker` has reported.
    fn judge(&mut self, broker: &str, id: &HeaderValue) -> Verdict {
        // The value is copied, because it would keep the buffer of its connection alive.
        if self.id.is_none() && id != OTHER_CLUSTER {
            self.id = HeaderValue::from_bytes(id.as_bytes()).ok();
        }
        let verdict = if self.id.as_ref() == Some(id) { Verdict::Same } else { Verdict::Foreign };
        if self.verdict(broker) != Some(verdict) {
            if self.verdicts.len() >= VERDICTS_MAX {
                self.verdicts.clear();
            }
            self.verdicts.insert(broker.to_owned(), (verdict, Instant::now()));
        }
        verdict
    }
}

impl ClusterIdentity {
    pub(crate) fn new(given: &[String]) -> Arc<Self> {
        Arc::new(Self { given: given.to_vec(), known: Mutex::default() })
    }

    fn is_given(&self, broker: &str) -> bool {
        self.given.iter().any(|given| given == broker)
    }
}

impl Client {
    /// Returns a client that uses only `broker`, and only if it is in this client's cluster.
    #[doc(hidden)]
    pub fn at_broker(&self, broker: &str, timeout: Duration) -> Self {
        Self {
            identity: Arc::clone(&self.identity),
            bootstrap_servers: broker.to_owned(),
            ..self.with_brokers(&[broker.to_owned()], timeout)
        }
    }

    /// Returns whether a node of another cluster answers at `broker`. Call it after a response from
    /// this client's cluster.
    #[doc(hidden)]
    pub async fn is_other_cluster(&self, broker: &str) -> Result<bool, Error> {
        let deadline = Instant::now() + self.timeout;
        Ok(self.verify(broker, deadline).await? == Verdict::Foreign)
    }

    /// Fails, with [`Error::NotSent`], unless requests may go to `broker`.
    pub(crate) async fn admit(&self, broker: &str, deadline: Instant) -> Result<(), Error> {
        let known = self.identity.known.lock().verdict(broker);
        let verdict = match known {
            Some(verdict) => verdict,
            None => Box::pin(self.verify(broker, deadline)).await?,
        };
        if verdict == Verdict::Foreign { Err(foreign(broker)) } else { Ok(()) }
    }

    /// Sends a request that names the cluster, and learns from the response.
    pub(crate) async fn execute(
        &self,
        broker: &str,
        mut request: Request,
    ) -> Result<Response, Error> {
        let id = self.identity.known.lock().id.clone();
        request.headers_mut().insert(CLUSTER_ID, id.unwrap_or(ANY_CLUSTER));
        let response = self.http.execute(request).await;
        let response = response.map_err(|error| Error::from_reqwest(broker, &error))?;
        let mut known = self.identity.known.lock();
        if let Some(id) = response.headers().get(CLUSTER_ID) {
            if known.judge(broker, id) == Verdict::Foreign {
                // If the broker did not refuse the request, it may have executed it. That happens
                // when two requests that were sent before the cluster's id was known reach
                // different clusters.
                let is_refused = response.status() == StatusCode::MISDIRECTED_REQUEST;
                return Err(if is_refused { foreign(broker) } else { Error::Lost(reason(broker)) });
            }
        } else if response.status().is_success() {
            // Something that does not check the header has taken over the address.
            known.verdicts.remove(broker);
        }
        Ok(response)
    }

    async fn verify(&self, broker: &str, mut deadline: Instant) -> Result<Verdict, Error> {
        let is_given = self.identity.is_given(broker);
        if self.identity.known.lock().id.is_none() {
            // No cluster has answered yet, so every address is one of the user's, and the first to
            // answer decides.
            return Ok(Verdict::Same);
        }
        if !is_given {
            deadline = deadline.min(Instant::now() + VERIFY_TIMEOUT.max(self.probe_timeout));
        }
        let reason = match timeout_at(deadline, self.probe(broker)).await {
            Ok(Ok(verdict)) => return Ok(verdict),
            Ok(Err(Error::NotSent(reason) | Error::Lost(reason))) => reason,
            Ok(Err(error)) => format!("{broker} does not show its cluster: {error}").into(),
            Err(_elapsed) => NoResponse::timed_out(format!("{broker} did not respond in time")),
        };
        Err(Error::NotSent(reason))
    }

    async fn probe(&self, broker: &str) -> Result<Verdict, Error> {
        let url = self.url(broker, "/livez").map_err(Error::NotSent)?;
        let response = match self.execute(broker, self.anonymous_get(url)).await {
            Ok(response) => CallResponse::read(broker, response).await,
            Err(error) => Err(error),
        };
        if let Some(verdict) = self.identity.known.lock().verdict(broker) {
            return Ok(verdict);
        }
        let response = response?;
        if response.status().is_success() {
            return Err(Error::NotSent(format!("{broker} does not show its cluster").into()));
        }
        // A proxy at an address of the user's choice may require the password for every path. The
        // request itself names the cluster, so a node of another one refuses it.
        if self.identity.is_given(broker) {
            return Ok(Verdict::Same);
        }
        Err(response.to_error(broker, &Call::get("/livez")))
    }

    /// Builds a request without the client's password.
    pub(crate) fn anonymous_get(&self, url: Url) -> Request {
        let mut request = Request::new(reqwest::Method::GET, url);
        if self.security.user.is_some() {
            // Send an empty value, because a request can replace a default header but not remove
            // it.
            request.headers_mut().insert(AUTHORIZATION, HeaderValue::from_static(""));
        }
        request
    }
}

fn reason(broker: &str) -> NoResponse {
    format!("{broker} belongs to another cluster than the one that this client first reached")
        .into()
}

fn foreign(broker: &str) -> Error {
    Error::NotSent(reason(broker))
}
