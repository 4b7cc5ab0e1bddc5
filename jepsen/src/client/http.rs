//! The HTTP transport, over TCP or over a simulated network.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{HOST, HeaderValue};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use raft::transport::Network;
use reqwest::header::HeaderName;
use reqwest::{Body, Method, Response};
use serde::Serialize;
use tokio::time::timeout;

use super::CONNECT_TIMEOUT;
use crate::cluster::error_chain;

/// The HTTP connections of one client.
#[derive(Clone, Debug)]
pub(super) enum Http {
    Tcp(reqwest::Client),
    Simulated(Arc<SimulatedConnections>),
}

/// Connections through a simulated network.
#[derive(Debug)]
pub(super) struct SimulatedConnections {
    /// A client that is used only to build requests, never to send them.
    builder: reqwest::Client,
    network: Arc<dyn Network>,
    /// The timeout for a response.
    timeout: Duration,
    /// The idle connections, at most one per node.
    idle: Mutex<BTreeMap<SocketAddr, SendRequest<Body>>>,
}

/// A request that is being built.
pub(super) struct PendingRequest {
    http: Http,
    request: reqwest::RequestBuilder,
}

/// The error for a request that received no response.
#[derive(Debug)]
pub(super) struct NoResponseError {
    /// Whether the request may have arrived.
    pub(super) may_have_arrived: bool,
    reason: String,
}

impl fmt::Display for NoResponseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}

impl Error for NoResponseError {}

impl Http {
    /// Creates a transport with its own connections through a simulated network.
    pub(super) fn simulated(
        builder: reqwest::Client,
        network: Arc<dyn Network>,
        timeout: Duration,
    ) -> Self {
        let idle = Mutex::default();
        Self::Simulated(Arc::new(SimulatedConnections { builder, network, timeout, idle }))
    }

    /// Returns the simulated network, or `None` for TCP.
    pub(super) fn network(&self) -> Option<Arc<dyn Network>> {
        match self {
            Self::Tcp(_) => None,
            Self::Simulated(simulated) => Some(Arc::clone(&simulated.network)),
        }
    }

    /// Returns a copy of a simulated transport with its own connections, or `None` for TCP.
    pub(super) fn with_new_connections(&self) -> Option<Self> {
        let Self::Simulated(simulated) = self else { return None };
        let SimulatedConnections { builder, network, timeout, .. } = &**simulated;
        Some(Self::simulated(builder.clone(), Arc::clone(network), *timeout))
    }

    /// Starts building a request.
    pub(super) fn request(&self, method: Method, url: String) -> PendingRequest {
        let builder = match self {
            Self::Tcp(client) => client,
            Self::Simulated(simulated) => &simulated.builder,
        };
        PendingRequest { request: builder.request(method, url), http: self.clone() }
    }
}

impl PendingRequest {
    pub(super) fn json(self, body: &(impl Serialize + ?Sized)) -> Self {
        Self { request: self.request.json(body), ..self }
    }

    pub(super) fn header<V>(self, name: &'static str, value: V) -> Self
    where
        HeaderValue: TryFrom<V>,
        <HeaderValue as TryFrom<V>>::Error: Into<hyper::http::Error>,
    {
        Self { request: self.request.header(HeaderName::from_static(name), value), ..self }
    }

    pub(super) async fn send(self) -> Result<Response, NoResponseError> {
        match self.http {
            Http::Tcp(_) => self.request.send().await.map_err(|error| NoResponseError {
                may_have_arrived: !error.is_connect(),
                reason: error_chain(&error),
            }),
            Http::Simulated(simulated) => simulated.exchange(self.request).await,
        }
    }
}

impl SimulatedConnections {
    /// Sends a request on an idle or new connection, and reads the whole response.
    async fn exchange(
        &self,
        request: reqwest::RequestBuilder,
    ) -> Result<Response, NoResponseError> {
        let unsent = |reason: String| NoResponseError { may_have_arrived: false, reason };
        let mut request = request.build().map_err(|error| unsent(error_chain(&error)))?;
        let authority = request.url().authority().to_owned();
        let host =
            HeaderValue::from_str(&authority).map_err(|error| unsent(error_chain(&error)))?;
        request.headers_mut().insert(HOST, host);
        let address: SocketAddr = authority
            .parse()
            .map_err(|_name| unsent(format!("{authority} is not a socket address")))?;
        let mut request: hyper::Request<Body> =
            request.try_into().map_err(|error: reqwest::Error| unsent(error_chain(&error)))?;
        let path = request.uri().path_and_query().map(|path| path.as_str().parse());
        if let Some(Ok(path)) = path {
            *request.uri_mut() = path;
        }
        let pooled = self.idle.lock().remove(&address).filter(SendRequest::is_ready);
        let mut connection = match pooled {
            Some(connection) => connection,
            None => match timeout(CONNECT_TIMEOUT, self.connect(address)).await {
                Ok(connected) => connected.map_err(|error| unsent(error_chain(&error)))?,
                Err(elapsed) => return Err(unsent(format!("cannot connect: {elapsed}"))),
            },
        };
        let round_trip = async {
            let (parts, body) = connection.send_request(request).await?.into_parts();
            let body = Response::from(hyper::Response::new(Body::wrap(body))).bytes().await?;
            Ok(Response::from(hyper::Response::from_parts(parts, body)))
        };
        let no_response = |reason: String| NoResponseError { may_have_arrived: true, reason };
        let response: Result<Response, Box<dyn Error + Send + Sync>> =
            timeout(self.timeout, round_trip).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let response = response.map_err(|error| no_response(error_chain(&*error)))?;
        self.idle.lock().insert(address, connection);
        Ok(response)
    }

    #[expect(clippy::disallowed_methods, reason = "the task ends when its connection closes")]
    async fn connect(&self, address: SocketAddr) -> io::Result<SendRequest<Body>> {
        let stream = self.network.dial(&address.to_string()).await?;
        let (sender, connection) =
            handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        tokio::spawn(async move { drop(connection.await) });
        Ok(sender)
    }
}
