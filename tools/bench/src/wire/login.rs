//! TLS and password authentication for the benchmark's connections to a secured cluster.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use cli::exit::Exit;
use cli::failure::Failure;
use client::{Client, Security};
use raft::transport::Secured;
use rustls::client::Resumption;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use server_core::security::tls::provider;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The credentials and TLS configuration for the benchmark's connections. Both are empty for an
/// unsecured cluster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Login {
    tls: Option<Arc<ClientConfig>>,
    security: Security,
}

impl Login {
    /// Copies the credentials and trusted CA certificates of `client`.
    pub(crate) fn from_client(client: &Client) -> Result<Self, Failure> {
        let security = client.security().clone();
        let tls = security.authority.as_deref().map(tls_config).transpose();
        let tls = tls.map_err(|reason| Failure::new(Exit::Usage, format!("--ca: {reason}")))?;
        Ok(Self { tls, security })
    }

    /// Returns the user name and password.
    pub(crate) fn user(&self) -> Option<&(String, String)> {
        self.security.user.as_ref()
    }

    /// Returns the `authorization` header line for HTTP requests, or an empty string if there is no
    /// user.
    pub(crate) fn auth_header(&self) -> String {
        let line = |(name, password): &(String, String)| {
            let user = BASE64.encode(format!("{name}:{password}"));
            format!("authorization: Basic {user}\r\n")
        };
        self.user().map_or_else(String::new, line)
    }

    /// Returns a TLS `ClientHello` that can be replayed any number of times, or `None` without TLS.
    pub(crate) fn client_hello(&self) -> Option<Vec<u8>> {
        let name = ServerName::from(Ipv4Addr::LOCALHOST);
        let mut hello = Vec::new();
        ClientConnection::new(self.tls.clone()?, name).ok()?.write_tls(&mut hello).ok()?;
        Some(hello)
    }

    /// Connects to `address`, with a full handshake if TLS is configured.
    pub(crate) async fn connect(&self, address: &str) -> io::Result<Secured<TcpStream>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(Secured::Plain(stream)) };
        let host = address.rsplit_once(':').map_or(address, |(host, _port)| host);
        let host = host.trim_matches(['[', ']']).to_owned();
        let name = ServerName::try_from(host).map_err(io::Error::other)?;
        Secured::connect(TlsConnector::from(Arc::clone(tls)), name, stream).await
    }
}

/// Builds a TLS configuration that trusts the given CA certificates.
fn tls_config(ca_pem: &[u8]) -> Result<Arc<ClientConfig>, String> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca_pem) {
        let certificate = certificate.map_err(|error| error.to_string())?;
        roots.add(certificate).map_err(|error| error.to_string())?;
    }
    let config =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.map_err(|error| error.to_string())?;
    let mut config = config.with_root_certificates(roots).with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}
