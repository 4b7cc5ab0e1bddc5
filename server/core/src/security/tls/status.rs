//! What a node reports about the certificates that it uses.
//!
//! These types are sent between brokers, so a new field needs a new call.

use super::clients::ConnectedCertificate;
use super::{CurrentTlsConfig, Tls};
use crate::security::expiry::CertificateExpiry;
use crate::security::folder::{AUTHORITY, CERTIFICATE, REVOKED};
use crate::security::trust::explain;
use crate::security::x509::Certificate;
use jiff::Timestamp;
use rustls::{CertificateError, Error};
use serde::{Deserialize, Serialize};

/// The maximum number of expiries in a status.
const EXPIRIES_MAX: usize = 16;

/// The certificates that one broker uses.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BrokerCertificates {
    /// The id of the broker.
    pub broker: u64,
    /// The id of the trusted CA that issued the broker's certificate.
    pub issued_by: Option<String>,
    /// The ids of the trusted CAs. An id is derived from the CA's public key.
    pub trusted: Vec<String>,
    /// The 16 certificates in the broker's files that expire first, in that order.
    pub expiries: Vec<CertificateExpiry>,
    /// The number of distinct entries in the revocation lists.
    pub revocations: usize,
    /// The client certificates of open connections, at most 10 for each CA.
    pub clients: Vec<ConnectedCertificate>,
    /// Why the broker has not loaded its changed files.
    pub refusal: Option<String>,
    /// What is wrong with the files in use.
    pub problems: Vec<String>,
    /// What needs attention in the files in use, apart from expiring certificates.
    pub warnings: Vec<String>,
}

/// A node's status, with the certificates that another node needs to predict a handshake.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TlsReport {
    /// The part that operators see.
    pub status: BrokerCertificates,
    pub(super) chain: Vec<Vec<u8>>,
    pub(super) authorities: Vec<Vec<u8>>,
}

impl Tls {
    /// Describes the files in use.
    pub fn report(&self) -> TlsReport {
        let current = self.current();
        let authorities = &current.trust.authorities;
        let issuer =
            authorities.iter().find(|ca| current.chain.iter().any(|it| it.is_signed_by(ca)));
        let refusal = self.refusal.lock().clone();
        let status = BrokerCertificates {
            broker: self.node.0,
            issued_by: issuer.map(|ca| ca.key_id.clone()),
            trusted: authorities.iter().map(|ca| ca.key_id.clone()).collect(),
            expiries: current.expiries.iter().take(EXPIRIES_MAX).cloned().collect(),
            revocations: current.revocations,
            clients: self.clients.sample(),
            refusal,
            problems: current.problems(),
            warnings: current.expired_lists(),
        };
        let encode = |all: &[Certificate]| all.iter().map(|it| it.der.to_vec()).collect();
        TlsReport { status, chain: encode(&current.chain), authorities: encode(authorities) }
    }
}

impl CurrentTlsConfig {
    pub(super) fn problems(&self) -> Vec<String> {
        let lost = self.lost_lists.iter().map(|issuer| {
            format!(
                "{REVOKED} has lost revocations of the trusted CA {issuer}, which stay in force \
                 only until the node restarts; add that CA's latest list to the file"
            )
        });
        self.own_rejection().into_iter().chain(lost).collect()
    }

    /// Returns why a node with the same files would reject this node.
    pub(super) fn own_rejection(&self) -> Option<String> {
        let error = self.trust.check_node(&self.chain).err()?;
        // A cluster of one node works without the DNS name that peers verify.
        if matches!(
            error,
            Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. })
        ) {
            return None;
        }
        Some(format!(
            "the node's own files reject {CERTIFICATE} ({}); it needs a valid certificate from a \
             CA in {AUTHORITY}",
            explain(&error)
        ))
    }

    fn expired_lists(&self) -> Vec<String> {
        let now = Timestamp::now().as_second();
        let lists = self.trust.lists.iter();
        let expired = lists.filter(|list| list.next_update.is_some_and(|due| due < now));
        expired
            .map(|list| {
                format!(
                    "the revocation list of {} in {REVOKED} has expired; it stays in force, but \
                     may lack later revocations",
                    list.issuer
                )
            })
            .collect()
    }
}
