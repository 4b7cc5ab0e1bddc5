//! TLS configuration for the connections that the harness opens directly.

use std::io;
use std::sync::Arc;

use tokio_rustls::rustls::client::WantsClientCert;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, ConfigBuilder, RootCertStore};

/// Returns a client configuration builder that trusts only the PEM-encoded CA certificate `ca`.
pub(crate) fn builder_with_ca(
    ca: &[u8],
) -> io::Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
    let mut roots = RootCertStore::empty();
    let ca = CertificateDer::from_pem_slice(ca).map_err(io::Error::other)?;
    roots.add(ca).map_err(io::Error::other)?;
    let builder = ClientConfig::builder_with_provider(provider());
    let builder = builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
    Ok(builder.with_root_certificates(roots))
}

#[expect(
    deprecated,
    reason = "the other crypto provider takes twice as long to build; see docs/internals/decisions.md"
)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
