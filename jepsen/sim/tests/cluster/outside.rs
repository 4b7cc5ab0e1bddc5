//! Access to the cluster from the clients' machine, with TLS and authentication if the cluster is
//! secured.

use crate::member::{SECRET, http_of};
use crate::sasl::SaslNetwork;
use base64::prelude::{BASE64_STANDARD, Engine};
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use jepsen::fault::{AttackTarget, Login};
use raft::transport::DialError;
use raft::transport::{ConnectionClass, Hello, Network, PeerTls, Probe, Stream};
use raft::{ClusterSecret, NodeId};
use reqwest::{Body, Method, Response, StatusCode};
use serde_json::Value;
use server_core::security::UserName;
use server_core::security::folder::{ADMIN_PASSWORD, AUTHORITY, ClusterFolder};
use server_core::security::tls::provider;
use simulation::{SimEndpoint, address_of};
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tokio_util::task::TaskTracker;

/// The directory that holds the certificates of a secured cluster.
pub const SECURITY_DIR: &str = "security";

/// The networks that connect the clients' machine to the nodes.
pub struct ClientNetworks {
    endpoint: Arc<SimEndpoint>,
    /// Authenticates as the administrator, by certificate or by password.
    pub as_admin: Arc<dyn Network>,
    /// Presents no client certificate.
    anonymous: Arc<dyn Network>,
    connections: TaskTracker,
}

/// A network endpoint that wraps every outgoing connection in TLS.
#[derive(Debug)]
struct TlsNetwork(Arc<SimEndpoint>, Arc<ClientConfig>);

/// Access to the cluster for an attack, with the current addresses that it needs.
pub struct AttackPorts<'a> {
    pub outside: &'a ClientNetworks,
    /// The node that receives the administrator's requests.
    pub node: NodeId,
    pub peer_port: u16,
}

impl ClientNetworks {
    pub fn new(endpoint: Arc<SimEndpoint>, security: Option<&ClusterFolder>) -> Self {
        let configs = security.map_or([None, None], |folder| client_configs(folder).map(Some));
        let [as_admin, anonymous] = configs.map(|config| -> Arc<dyn Network> {
            match config {
                Some(config) => Arc::new(TlsNetwork(Arc::clone(&endpoint), Arc::new(config))),
                None => Arc::<SimEndpoint>::clone(&endpoint),
            }
        });
        Self { endpoint, as_admin, anonymous, connections: TaskTracker::new() }
    }

    /// Makes clients of a secured cluster authenticate with SASL on the Kafka port.
    pub fn with_sasl(self) -> Self {
        let login = fs::read_to_string(Path::new(SECURITY_DIR).join(ADMIN_PASSWORD)).unwrap();
        let sasl = SaslNetwork::new(self.as_admin, Arc::clone(&self.anonymous), login.trim());
        Self { as_admin: Arc::new(sasl), ..self }
    }

    /// Sends a request such as `GET /v1/topics`. Returns the body of a successful response.
    pub async fn try_send(
        &self,
        node: NodeId,
        line: &str,
        idempotency_key: Option<&str>,
        body: &Value,
    ) -> Result<Value, String> {
        let address = http_of(node).to_string();
        let stream = self.as_admin.dial(&address).await.map_err(|error| error.to_string())?;
        let (mut sender, connection) = handshake(TokioIo::new(stream)).await.unwrap();
        self.connections.spawn(connection);
        let (method, path) = line.split_once(' ').unwrap();
        let mut request = hyper::Request::builder()
            .method(method)
            .uri(path)
            .header("host", address)
            .header("content-type", "application/json");
        if let Some(key) = idempotency_key {
            request = request.header("idempotency-key", key);
        }
        let body = Body::from(if body.is_null() { String::new() } else { body.to_string() });
        let response = sender.send_request(request.body(body).unwrap()).await;
        let response = Response::from(response.map_err(|error| error.to_string())?.map(Body::wrap));
        let is_success = response.status().is_success();
        let text = response.text().await.map_err(|error| error.to_string())?;
        if is_success { Ok(serde_json::from_str(&text).unwrap_or_default()) } else { Err(text) }
    }

    /// Sends a request on a new connection. No fault is active at this point, so it must get a
    /// response.
    async fn send(
        &self,
        network: &dyn Network,
        node: NodeId,
        request: Request,
        body: &Value,
    ) -> Response {
        let address = http_of(node).to_string();
        let stream = TokioIo::new(network.dial(&address).await.unwrap());
        let (mut sender, connection) = handshake(stream).await.unwrap();
        self.connections.spawn(connection);
        let is_read = request.method_ref() == Some(&Method::GET);
        let body = Body::from(if is_read { String::new() } else { body.to_string() });
        let request = request.header("host", address).header("content-type", "application/json");
        sender.send_request(request.body(body).unwrap()).await.unwrap().map(Body::wrap).into()
    }
}

/// A request builder, which holds the method, URI and headers.
type Request = hyper::http::request::Builder;

fn request(method: Method, path: &str, login: Option<Login<'_>>) -> Request {
    let request = Request::new().method(method).uri(path);
    let Some((name, password)) = login else { return request };
    let login = BASE64_STANDARD.encode(format!("{name}:{password}"));
    request.header("authorization", format!("Basic {login}"))
}

/// Returns two TLS configurations: one with the administrator's certificate, and one without a
/// client certificate.
fn client_configs(folder: &ClusterFolder) -> [ClientConfig; 2] {
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(Path::new(SECURITY_DIR).join(AUTHORITY)).unwrap())
        .unwrap();
    let config = ClientConfig::builder_with_provider(provider());
    let config =
        config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let (certificate, key) = folder.issue_user(&UserName::new("admin").unwrap()).unwrap();
    let chain = vec![CertificateDer::from_pem_file(certificate).unwrap()];
    let key = PrivateKeyDer::from_pem_file(key).unwrap();
    [config.clone().with_client_auth_cert(chain, key).unwrap(), config.with_no_client_auth()]
}

impl Network for TlsNetwork {
    fn local_addr(&self) -> SocketAddr {
        self.0.local_addr()
    }

    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        let Self(endpoint, config) = self;
        let connecting = async {
            let name = address.parse::<SocketAddr>().unwrap().ip().into();
            let connector = TlsConnector::from(Arc::clone(config));
            let stream = connector.connect(name, endpoint.dial(address).await?).await?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        };
        connecting.boxed()
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>> {
        unreachable!("clients do not accept connections")
    }
}

impl AttackTarget for AttackPorts<'_> {
    async fn order(&self, method: Method, path: &str, body: &Value) -> Result<(), String> {
        let Self { outside, node, .. } = self;
        let request = request(method, path, None);
        let response = outside.send(&*outside.as_admin, *node, request, body).await;
        if response.status().is_success() { Ok(()) } else { Err(response.text().await.unwrap()) }
    }

    async fn status(
        &self,
        login: Option<Login<'_>>,
        node: u8,
        (method, path): (Method, &str),
        body: &Value,
    ) -> io::Result<Result<StatusCode, String>> {
        let network = &*self.outside.anonymous;
        let request = request(method, path, login);
        Ok(Ok(self.outside.send(network, NodeId(node.into()), request, body).await.status()))
    }

    async fn follow(&self, login: Login<'_>, node: u8, path: &str) -> Result<Response, String> {
        let request = request(Method::GET, path, Some(login)).header("accept", "text/event-stream");
        let network = &*self.outside.anonymous;
        let response = self.outside.send(network, NodeId(node.into()), request, &Value::Null).await;
        response.error_for_status().map_err(|error| error.to_string())
    }

    async fn greet(
        &self,
        node: u8,
        class: ConnectionClass,
        hello: &Hello,
        tls: Option<&Arc<dyn PeerTls>>,
    ) -> io::Result<Result<Probe, DialError>> {
        let address = address_of(NodeId(node.into()), self.peer_port).to_string();
        let endpoint = Arc::clone(&self.outside.endpoint);
        let secret = ClusterSecret::new(SECRET.as_bytes());
        Probe::connect_simulated(endpoint, tls, (&address, class), hello, &secret).await
    }

    fn certificates_of(&self, node: u8) -> PathBuf {
        Path::new(SECURITY_DIR).join(format!("node-{node}"))
    }
}
