//! Decides which certificates a node accepts: rustls verifies a chain, and then none of its
//! certificates may be revoked.

use super::pki_error::PkiError;
use super::revocation::RevocationList;
use super::x509::Certificate;
use raft::transport::NODE_NAME;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use std::sync::Arc;

/// The trusted CAs and the revocation lists.
#[derive(Debug, Clone)]
pub(super) struct TrustStore {
    pub(super) authorities: Arc<[Certificate]>,
    pub(super) lists: Arc<[RevocationList]>,
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
    is_certificate_required: bool,
}

impl TrustStore {
    pub(super) fn new(
        mut authorities: Vec<Certificate>,
        lists: Vec<RevocationList>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, PkiError> {
        // Drop revoked CAs from the trust anchors. A client need not present an intermediate CA
        // that is trusted directly, so its revocation would otherwise go unchecked.
        authorities.retain(|ca| !lists.iter().any(|list| list.revokes(ca)));
        let mut roots = RootCertStore::empty();
        for authority in &authorities {
            roots.add(authority.der.clone())?;
        }
        let roots = Arc::new(roots);
        let clients =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let servers = WebPkiServerVerifier::builder_with_provider(roots, provider);
        Ok(Self {
            authorities: authorities.into(),
            lists: lists.into(),
            clients: clients.build()?,
            servers: servers.build()?,
            is_certificate_required: true,
        })
    }

    /// Returns the verifier for incoming connections.
    pub(super) fn client_verifier(
        &self,
        is_certificate_required: bool,
    ) -> Arc<dyn ClientCertVerifier> {
        Arc::new(Self { is_certificate_required, ..self.clone() })
    }

    /// Checks that a node with this chain can both open and accept peer connections.
    pub(super) fn check_node(&self, chain: &[Certificate]) -> Result<(), Error> {
        let chain: Vec<_> = chain.iter().map(|it| it.der.clone()).collect();
        let (leaf, issuers) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let name = ServerName::try_from(NODE_NAME).expect("NODE_NAME is a valid DNS name");
        self.verify_client_cert(leaf, issuers, UnixTime::now())?;
        self.servers.verify_server_cert(leaf, issuers, &name, &[], UnixTime::now()).map(drop)
    }

    fn check_revocation<'a>(
        &self,
        leaf: &CertificateDer<'a>,
        issuers: &[CertificateDer<'a>],
    ) -> Result<(), Error> {
        if self.lists.is_empty() {
            return Ok(());
        }
        for der in std::iter::once(leaf).chain(issuers) {
            let certificate =
                Certificate::from_der(der).map_err(|_malformed| CertificateError::BadEncoding)?;
            if self.lists.iter().any(|list| list.revokes(&certificate)) {
                return Err(CertificateError::Revoked.into());
            }
        }
        Ok(())
    }
}

/// Explains why a certificate was rejected.
pub(super) fn explain(error: &Error) -> String {
    let Error::InvalidCertificate(error) = error else { return error.to_string() };
    // A bad signature results if a trusted CA has the same subject as the real issuer.
    if matches!(error, CertificateError::UnknownIssuer | CertificateError::BadSignature) {
        "its CA is not trusted".to_owned()
    } else if matches!(error, CertificateError::Revoked) {
        "it is revoked".to_owned()
    } else if matches!(error, CertificateError::ExpiredContext { .. }) {
        // Use a fixed text, because the message of rustls includes the current time and would be
        // logged again at every check.
        "it or its intermediate CA has expired".to_owned()
    } else if matches!(error, CertificateError::NotValidYetContext { .. }) {
        "it or its intermediate CA is not valid yet".to_owned()
    } else {
        error.to_string()
    }
}

impl ClientCertVerifier for TrustStore {
    fn client_auth_mandatory(&self) -> bool {
        self.is_certificate_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.clients.verify_client_cert(leaf, issuers, now)?;
        self.check_revocation(leaf, issuers).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.clients.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.clients.supported_verify_schemes()
    }
}

impl ServerCertVerifier for TrustStore {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self.servers.verify_server_cert(leaf, issuers, name, ocsp_response, now)?;
        self.check_revocation(leaf, issuers).map(|()| verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.servers.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.servers.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.servers.supported_verify_schemes()
    }
}
