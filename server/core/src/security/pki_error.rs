//! The errors of certificates, keys and revocation lists.

use rustls::pki_types::pem;
use rustls::server::VerifierBuilderError;
use x509_parser::error::X509Error;

type DerError = x509_parser::nom::Err<X509Error>;

/// The reason why a certificate, a key or a revocation list cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    #[error("{file}: {cause}")]
    InFile { file: String, cause: Box<Self> },
    #[error(transparent)]
    Pem(#[from] pem::Error),
    #[error(transparent)]
    Der(#[from] DerError),
    #[error("certificate: {0}")]
    MalformedCertificate(DerError),
    #[error("no certificate")]
    NoCertificate,
    #[error("{file} is encrypted; decrypt it with `openssl pkey -in {file} -out decrypted.key`")]
    EncryptedKey { file: String },
    #[error("{file} is missing or has no private key in PEM format")]
    NoKey { file: String },
    #[error("{file} does not match its certificate: {cause}")]
    KeyMismatch { file: String, cause: rustls::Error },
    #[error("invalid CA files: {0}")]
    InvalidAuthority(rcgen::Error),
    #[error("invalid CA certificate: {0}")]
    MalformedAuthority(pem::Error),
    #[error("no certificate matches the CA's key")]
    AuthorityKeyMismatch,
    #[error("the certificate belongs to a node or a user, not to a CA")]
    NotAuthority,
    #[error("the certificate belongs to {0:?}, but the CA's name must be its cluster id")]
    AuthorityName(String),
    #[error("the previous revocation list is not in PEM format")]
    PreviousListNotPem,
    #[error(transparent)]
    Signing(#[from] rcgen::Error),
    #[error(transparent)]
    Verifier(#[from] VerifierBuilderError),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

impl PkiError {
    pub(super) fn in_file(self, file: &str) -> Self {
        Self::InFile { file: file.to_owned(), cause: Box::new(self) }
    }
}
