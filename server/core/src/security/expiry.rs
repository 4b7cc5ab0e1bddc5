//! When the certificates in a node's files expire: its own, their intermediates, and all CAs.

use super::folder::{AUTHORITY, CERTIFICATE, PUBLIC_CERTIFICATE};
use super::x509::Certificate;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The remaining validity, in days, below which a certificate should be renewed.
const WARNING_DAYS: i64 = 30;
const DAY_SECONDS: i64 = 86_400;

/// The end of one certificate's validity.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CertificateExpiry {
    /// A description of the certificate.
    pub certificate: String,
    /// The last second of its validity, in seconds since the Unix epoch.
    pub expires: i64,
    /// Whether clients need the certificate to verify this broker.
    pub is_in_chain: bool,
    /// How to renew the certificate.
    pub remedy: String,
}

impl CertificateExpiry {
    /// Returns the number of whole days that remain, which is negative after the expiry.
    pub fn days(&self) -> i64 {
        self.expires.saturating_sub(Timestamp::now().as_second()).div_euclid(DAY_SECONDS)
    }

    /// Returns whether the certificate has expired or is about to.
    pub fn is_due(&self) -> bool {
        self.days() < WARNING_DAYS
    }

    /// Returns a sentence that names the certificate and its remaining validity.
    pub fn describe(&self) -> String {
        match self.days() {
            ..0 => format!("{} has expired", self.certificate),
            0 => format!("{} expires within a day", self.certificate),
            1 => format!("{} expires in 1 day", self.certificate),
            days => format!("{} expires in {days} days", self.certificate),
        }
    }
}

/// Returns the expiries of a node's two chains and of its trusted CAs, the earliest first.
pub(super) fn expiries(
    node: &[Certificate],
    public: &[Certificate],
    authorities: &[Certificate],
) -> Vec<CertificateExpiry> {
    let mut expiries = Vec::new();
    for (file, certificates) in
        [(CERTIFICATE, node), (PUBLIC_CERTIFICATE, public), (AUTHORITY, authorities)]
    {
        for (index, certificate) in certificates.iter().enumerate() {
            let subject = &certificate.info.subject;
            let (name, remedy) = match (file, index) {
                (CERTIFICATE, 0) => {
                    ("the node's certificate".to_owned(), "renew it with ottla security issue")
                }
                (PUBLIC_CERTIFICATE, 0) => {
                    (format!("the certificate in {file}"), "get a new one from its CA")
                }
                _ if certificates.iter().any(|other| is_renewal(other, certificate)) => continue,
                (AUTHORITY, _) => (
                    format!("the CA {subject} in {file}"),
                    "replace the cluster's CA with ottla security replace-ca; renew or remove any other",
                ),
                _ => (
                    format!("the intermediate CA {subject} in {file}"),
                    "get a new chain from its CA",
                ),
            };
            expiries.push(CertificateExpiry {
                certificate: name,
                expires: certificate.info.expires,
                is_in_chain: file != AUTHORITY
                    || node.iter().any(|it| it.is_signed_by(certificate)),
                remedy: remedy.to_owned(),
            });
        }
    }
    expiries.sort_by_key(|expiry| expiry.expires);
    expiries
}

/// Returns whether `new` extends the validity of the CA certificate `old`.
fn is_renewal(new: &Certificate, old: &Certificate) -> bool {
    new.key_id == old.key_id
        && new.info.subject == old.info.subject
        && new.info.expires > old.info.expires
}
