//! Counts the open connections of each client certificate, to show who still depends on a CA.

use crate::security::certificate::Holder;
use crate::security::x509::Certificate;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The maximum number of certificates that are reported for one CA.
const SAMPLE_MAX: usize = 10;

/// The certificate of a connected client.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ConnectedCertificate {
    /// The subject of the CA that issued the certificate.
    pub issuer: String,
    /// The subject of the certificate.
    pub subject: String,
}

/// The number of connections by certificate. The listeners' connection limits bound its size.
#[derive(Debug, Default)]
pub(super) struct ConnectedClients(Mutex<BTreeMap<ConnectedCertificate, usize>>);

/// Counts a connection until it is dropped.
pub(super) struct CountedConnection<'a> {
    clients: &'a ConnectedClients,
    key: ConnectedCertificate,
}

impl ConnectedClients {
    /// Counts a connection, unless it is a node's, which reconnects with its latest certificate.
    pub(super) fn count(&self, der: &[u8]) -> Option<CountedConnection<'_>> {
        let Certificate { issuer, info, .. } = Certificate::from_der(der).ok()?;
        if matches!(info.holder, Holder::Node(..)) {
            return None;
        }
        let key = ConnectedCertificate { issuer, subject: info.subject };
        *self.0.lock().entry(key.clone()).or_default() += 1;
        Some(CountedConnection { clients: self, key })
    }

    pub(super) fn sample(&self) -> Vec<ConnectedCertificate> {
        let counts = self.0.lock();
        let all: Vec<&ConnectedCertificate> = counts.keys().collect();
        let by_issuer = all.chunk_by(|one, other| one.issuer == other.issuer);
        by_issuer.flat_map(|clients| clients.iter().take(SAMPLE_MAX).copied()).cloned().collect()
    }
}

impl Drop for CountedConnection<'_> {
    fn drop(&mut self) {
        let mut counts = self.clients.0.lock();
        if let Some((key, count @ 2..)) = counts.remove_entry(&self.key) {
            counts.insert(key, count - 1);
        }
    }
}
