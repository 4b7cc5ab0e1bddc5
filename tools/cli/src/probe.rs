//! Finds out why a connection was closed without a response, by connecting again to the addresses
//! that the user gave.
//!
//! There are two common reasons. Users of Kafka's tools give the Kafka port out of habit. And a
//! broker rejects a client certificate with a TLS alert, which the HTTP library discards if it
//! arrives before the request is written.

use super::exit::Exit;
use super::failure::Failure;
use super::hint;
use client::{Client, ConnectError, Security};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use server_core::fan_out::join_all;
use server_core::security::tls::provider;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// How long the probe of an address may take.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The correlation id of the probe, which a Kafka broker repeats in its response.
const CORRELATION_ID: [u8; 4] = *b"port";
/// The start of an `ApiVersions` request of version 0, which needs no login: the length, the API
/// key and the version.
const API_VERSIONS: [u8; 8] = [0, 0, 0, 10, 0, 18, 0, 0];
/// The null client id that ends the request.
const NO_CLIENT_ID: [u8; 2] = [0xff, 0xff];

/// What a probe found at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Finding {
    KafkaPort,
    Rejected(ConnectError),
}

/// Adds the reason to the error for a closed connection, if a probe finds one. `flag` specified the
/// client's addresses.
pub async fn explain(failure: Failure, client: &Client, flag: &str) -> Failure {
    if failure.hint.as_deref() != Some(hint::WRONG_PORT) {
        return failure;
    }
    let servers = client.bootstrap_servers().split(',');
    let addresses: Vec<String> = servers.filter_map(|it| client::address(it).ok()).collect();
    let Some(first) = addresses.first() else { return failure };
    let mut probes = Vec::new();
    for address in &addresses {
        probes.push(Box::pin(timeout(
            PROBE_TIMEOUT.min(client.timeout()),
            probe(address, client.security()),
        )));
    }
    let findings: Vec<Option<Finding>> =
        join_all(probes).await.into_iter().map(Result::unwrap_or_default).collect();
    if findings.iter().all(|finding| *finding == Some(Finding::KafkaPort)) {
        let ports = if addresses.len() == 1 { "is a Kafka port" } else { "are Kafka ports" };
        let message =
            format!("{} {ports}, but this command uses the HTTP API", addresses.join(", "));
        let host = host(first);
        return Failure::new(Exit::Unavailable, message).hint(format!(
            "specify the broker's HTTP port, which is 8080 by default: {flag} {host}:8080"
        ));
    }
    for (address, finding) in addresses.iter().zip(findings) {
        if let Some(Finding::Rejected(reason)) = finding {
            let cause = format!("the TLS handshake failed: {address}: {}", reason.description());
            // Keep the message about a write's outcome, because the broker may have accepted the
            // certificate when the write was sent.
            let message = match failure.outcome {
                Some(_) => format!("{}; {cause}", failure.message),
                None => cause,
            };
            return Failure { message, ..failure }
                .with_client_hint(hint::for_connect_error(reason));
        }
    }
    failure
}

async fn probe(address: &str, security: &Security) -> Option<Finding> {
    if is_kafka(TcpStream::connect(address).await.ok()?).await.unwrap_or(false) {
        return Some(Finding::KafkaPort);
    }
    let connector = TlsConnector::from(Arc::new(tls_config(security)?));
    let name = ServerName::try_from(host(address).trim_matches(['[', ']']).to_owned()).ok()?;
    let result = match connector.connect(name, TcpStream::connect(address).await.ok()?).await {
        Ok(stream) => is_kafka(stream).await,
        Err(error) => Err(error),
    };
    match result {
        Ok(has_answered) => has_answered.then_some(Finding::KafkaPort),
        Err(error) => ConnectError::of(&error).map(Finding::Rejected),
    }
}

async fn is_kafka(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<bool> {
    // If the peer has closed the connection, reading shows why.
    drop(stream.write_all(&[&API_VERSIONS[..], &CORRELATION_ID, &NO_CLIENT_ID].concat()).await);
    let mut header = [0; 10];
    stream.read_exact(&mut header).await?;
    // The length is followed by the correlation id and the error code.
    Ok(matches!(header, [_, _, _, _, id @ .., 0, 0] if id == CORRELATION_ID))
}

/// Returns the TLS configuration of a client that has its own CA certificate.
fn tls_config(security: &Security) -> Option<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(
        CertificateDer::pem_slice_iter(security.authority.as_ref()?).flatten(),
    );
    let builder =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let builder = builder.ok()?.with_root_certificates(roots);
    let Some(pem) = &security.certificate else { return Some(builder.with_no_client_auth()) };
    let chain = CertificateDer::pem_slice_iter(pem).flatten().collect();
    builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(pem).ok()?).ok()
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _port)| host)
}
