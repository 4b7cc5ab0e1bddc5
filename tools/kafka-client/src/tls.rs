//! Verifies server certificates as Kafka's clients do, and explains TLS failures.
//!
//! Two rules go beyond the Web PKI, and both apply only to a trust store that the user configured.
//! A certificate that is itself in the store needs no chain. A certificate without DNS names may
//! name its host in the common name.

use crate::{Error, ErrorKind};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore,
    SignatureScheme,
};
use std::sync::Arc;
use x509_parser::prelude::{GeneralName, X509Certificate};

/// The certificates that a server may present.
#[derive(Debug)]
pub(crate) enum Trust {
    /// Those that chain to a root certificate of this machine.
    System,
    /// Those that are in the list, or chain to one that is.
    Store(Vec<CertificateDer<'static>>),
    /// All of them.
    Any,
}

#[expect(deprecated, reason = "the workspace uses ring; see docs/internals/decisions.md")]
pub(crate) fn provider() -> CryptoProvider {
    let mut provider = crypto::ring::default_provider();
    // Move P-384 from first to last, because it makes a handshake cost several times as much.
    provider.kx_groups.sort_by_key(|group| group.name() == rustls::NamedGroup::secp384r1);
    provider
}

pub(crate) fn client_config(
    trust: Trust,
    checks_host: bool,
    identity: Option<CertifiedKey>,
) -> Result<ClientConfig, Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(match &trust {
        Trust::System => rustls_native_certs::load_native_certs().certs,
        Trust::Store(certificates) => certificates.clone(),
        Trust::Any => Vec::new(),
    });
    let provider = provider();
    let algorithms = provider.signature_verification_algorithms;
    let verifier = Verifier { trust, roots, checks_host, algorithms };
    let builder = ClientConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::config(format!("cannot set up TLS: {error}")))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    Ok(match identity {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    })
}

/// Pairs a key with its chain. An exported key store has certificates in any order, including
/// unrelated ones.
pub(crate) fn identity(
    key: PrivateKeyDer<'static>,
    certificates: &[CertificateDer<'static>],
) -> Result<CertifiedKey, Error> {
    let key = provider().key_provider.load_private_key(key).map_err(|_unsupported| {
        // Java stores an EC key without its public point, which ring requires and `openssl ec`
        // adds.
        Error::config("the private key is damaged or of an unsupported type").with_hint(
            "use RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519; for an EC key \
             from keytool, run `openssl ec -in FILE -out mirror-ec-key.pem`, then set \
             ssl.key.location=mirror-ec-key.pem",
        )
    })?;
    let mut rest: Vec<_> = certificates.iter().filter_map(|der| Some((der, parse(der)?))).collect();
    let public_key = key.public_key();
    let mut next =
        rest.iter().position(|(_, leaf)| Some(leaf.public_key().raw) == public_key.as_deref());
    let mut chain = Vec::new();
    while let Some(index) = next {
        let (der, last) = rest.remove(index);
        rest.retain(|(other, _)| *other != der);
        chain.push(der.clone());
        next = rest.iter().position(|(_, other)| other.subject() == last.issuer());
    }
    if chain.is_empty() {
        return Err(Error::config("the private key does not match the client certificate"));
    }
    Ok(CertifiedKey::new(chain, key))
}

pub(crate) fn parse<'a>(der: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    x509_parser::parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

#[derive(Debug)]
struct Verifier {
    trust: Trust,
    roots: RootCertStore,
    checks_host: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Returns whether the common name may stand for the host. Name constraints are not checked
    /// against it, so any constraint rules it out.
    fn allows_common_name(&self, intermediates: &[CertificateDer<'_>]) -> bool {
        let is_unconstrained = |ca: X509Certificate<'_>| matches!(ca.name_constraints(), Ok(None));
        matches!(self.trust, Trust::Store(_))
            && self.roots.roots.iter().all(|root| root.name_constraints.is_none())
            && intermediates.iter().all(|der| parse(der).is_some_and(is_unconstrained))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let is_in_store = match &self.trust {
            Trust::Any => return Ok(ServerCertVerified::assertion()),
            Trust::System => false,
            Trust::Store(certificates) => certificates.contains(end_entity),
        };
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let fields = parse(end_entity).ok_or(CertificateError::BadEncoding)?;
        if is_in_store {
            check_validity(&fields, now)?;
        } else {
            let (roots, all) = (&self.roots, self.algorithms.all);
            verify_server_cert_signed_by_trust_anchor(&certificate, roots, intermediates, now, all)
                .map_err(|error| {
                    // A self-signed certificate is often marked as a CA, which hides the real
                    // problem.
                    let is_self_signed_ca = fields.is_ca() && fields.subject() == fields.issuer();
                    if is_self_signed_ca { CertificateError::UnknownIssuer.into() } else { error }
                })?;
        }
        if self.checks_host
            && !(has_only_common_name(&fields, host) && self.allows_common_name(intermediates))
        {
            verify_server_name(&certificate, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        // The signature of an unverified key proves nothing, and checking it would reject X.509
        // version 1.
        if matches!(self.trust, Trust::Any) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if matches!(self.trust, Trust::Any) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn check_validity(
    certificate: &X509Certificate<'_>,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    let validity = certificate.validity();
    if now < validity.not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if now > validity.not_after.timestamp() {
        Err(CertificateError::Expired)
    } else {
        Ok(())
    }
}

/// Returns whether the certificate has no DNS names, and `host` as its common name (RFC 6125
/// §6.4.4).
fn has_only_common_name(certificate: &X509Certificate<'_>, host: &ServerName<'_>) -> bool {
    let ServerName::DnsName(host) = host else { return false };
    let Ok(extension) = certificate.subject_alternative_name() else { return false };
    let mut names = extension.iter().flat_map(|extension| &extension.value.general_names);
    let common_name =
        certificate.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
    !names.any(|name| matches!(name, GeneralName::DNSName(_)))
        && common_name.is_some_and(|name| name.eq_ignore_ascii_case(host.as_ref()))
}

pub(crate) fn not_a_tls_listener() -> Error {
    Error::config("the listener does not use TLS").with_hint(
        "use the port of a TLS listener, or set security.protocol to PLAINTEXT or SASL_PLAINTEXT",
    )
}

/// Translates a TLS error into its likely cause and remedy.
#[expect(clippy::wildcard_enum_match_arm, reason = "few TLS errors have a remedy in the settings")]
pub(crate) fn explain(error: &rustls::Error) -> Error {
    use AlertDescription as Alert;
    use CertificateError::{BadSignature, NotValidForName, NotValidForNameContext, UnknownIssuer};
    use rustls::Error::{AlertReceived, InvalidCertificate, InvalidMessage, PeerIncompatible};
    let (message, hint) = match error {
        InvalidCertificate(UnknownIssuer | BadSignature) => (
            "the broker's certificate is not signed by a trusted CA".to_owned(),
            "set ssl.truststore.location or ssl.ca.location to a PEM file with the CA certificate",
        ),
        InvalidCertificate(cause @ (NotValidForName | NotValidForNameContext { .. })) => (
            format!("the broker's certificate does not match its host name: {cause}"),
            "use a host name that is in the certificate, or skip this check with \
             ssl.endpoint.identification.algorithm=none",
        ),
        InvalidCertificate(cause) => (
            format!("the broker's certificate is not valid: {cause}"),
            "the broker needs a current X.509 version 3 certificate; on a trusted network, \
             enable.ssl.certificate.verification=false accepts any",
        ),
        AlertReceived(
            alert @ (Alert::CertificateRequired
            | Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::UnsupportedCertificate
            | Alert::UnknownCA
            | Alert::DecryptError
            | Alert::AccessDenied),
        ) => (
            format!(
                "the broker requires a client certificate that it trusts (TLS alert {alert:?})"
            ),
            "set ssl.keystore.location, or ssl.certificate.location and ssl.key.location, to a \
             current certificate from a CA in the broker's trust store",
        ),
        AlertReceived(Alert::HandshakeFailure | Alert::ProtocolVersion) | PeerIncompatible(_) => (
            format!("the TLS handshake failed: {error}"),
            "check whether the listener requires a client certificate, and that it allows \
             TLS 1.3, or TLS 1.2 with ECDHE and AES-GCM",
        ),
        InvalidMessage(rustls::InvalidMessage::InvalidContentType) => return not_a_tls_listener(),
        _ => return Error::new(ErrorKind::Unavailable, format!("TLS failed: {error}")),
    };
    Error::new(ErrorKind::Authentication, message).with_hint(hint)
}
