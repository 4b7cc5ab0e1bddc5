//! The certificates that a node presents: reading them, and choosing one for a client by its SNI
//! (RFC 6066).

use super::pki_error::PkiError;
use rustls::client::verify_server_name;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::sync::Arc;

/// Chooses the public certificate for clients that request one of its names, and the node's own for
/// all others.
#[derive(Debug)]
pub(super) struct ServerCertificates {
    pub(super) node: Arc<CertifiedKey>,
    pub(super) public: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for ServerCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let requested = hello.server_name();
        let public =
            self.public.as_ref().filter(|public| requested.is_some_and(|it| has_name(public, it)));
        Some(Arc::clone(public.unwrap_or(&self.node)))
    }
}

/// Returns whether the certificate is valid for a host name.
pub(super) fn has_name(certified: &CertifiedKey, name: &str) -> bool {
    let verify = || {
        let certificate = ParsedCertificate::try_from(certified.cert.first()?).ok()?;
        verify_server_name(&certificate, &ServerName::try_from(name).ok()?).ok()
    };
    verify().is_some()
}

/// Parses the PEM file `file`, which must hold at least one certificate.
pub(super) fn read_chain(file: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let chain = chain.map_err(|error| PkiError::Pem(error).in_file(file))?;
    if chain.is_empty() { Err(PkiError::NoCertificate.in_file(file)) } else { Ok(chain) }
}

/// Parses the private key in the PEM file `file`, and checks that it belongs to `chain`.
pub(super) fn with_key(
    chain: Vec<CertificateDer<'static>>,
    file: &str,
    pem: &[u8],
    provider: &CryptoProvider,
) -> Result<Arc<CertifiedKey>, PkiError> {
    // PKCS #8 marks an encrypted key in its label, the older formats in a `Proc-Type` header.
    let text = String::from_utf8_lossy(pem);
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("4,ENCRYPTED") {
        return Err(PkiError::EncryptedKey { file: file.to_owned() });
    }
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|error| {
        if matches!(error, pem::Error::NoItemsFound) {
            PkiError::NoKey { file: file.to_owned() }
        } else {
            PkiError::Pem(error).in_file(file)
        }
    })?;
    let certified = CertifiedKey::from_der(chain, key, provider);
    certified.map(Arc::new).map_err(|cause| PkiError::KeyMismatch { file: file.to_owned(), cause })
}
