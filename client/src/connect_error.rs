//! Recognizes the reasons for a failed connection that a user can correct.

use rustls::{AlertDescription as Alert, CertificateError};
use std::error::Error as StdError;

/// A specific reason why a connection to a broker failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectError {
    /// The host name cannot be resolved.
    UnknownHost,
    /// The host did not accept or refuse the connection in time.
    TimedOut,
    /// The broker's certificate was not issued by a trusted CA.
    ServerUntrusted,
    /// The broker's certificate has expired or is not valid yet.
    ServerExpired,
    /// The broker's certificate does not list the host name.
    ServerName,
    /// The broker requires a client certificate.
    ClientMissing,
    /// The client certificate was revoked.
    ClientRevoked,
    /// The client certificate has expired or is not valid yet.
    ClientExpired,
    /// The broker does not accept the client certificate for another reason, usually its issuer.
    ClientUntrusted,
}

/// The description with which each reason appears in error messages.
const DESCRIPTIONS: [(ConnectError, &str); 9] = [
    (ConnectError::TimedOut, "the connection attempt timed out"),
    (ConnectError::UnknownHost, "the host name cannot be resolved"),
    (ConnectError::ServerUntrusted, "the broker's certificate is not from a trusted CA"),
    (ConnectError::ServerExpired, "the broker's certificate has expired or is not valid yet"),
    (ConnectError::ServerName, "the broker's certificate is not valid for this host name"),
    (ConnectError::ClientMissing, "the broker requires a client certificate"),
    (ConnectError::ClientRevoked, "the client certificate was revoked"),
    (ConnectError::ClientExpired, "the client certificate has expired or is not valid yet"),
    (ConnectError::ClientUntrusted, "the broker does not trust the client certificate"),
];

/// The TLS alerts with which a server rejects a client certificate (RFC 8446, section 6.2).
const ALERTS: [(Alert, ConnectError); 8] = [
    (Alert::CertificateRequired, ConnectError::ClientMissing),
    (Alert::CertificateRevoked, ConnectError::ClientRevoked),
    (Alert::CertificateExpired, ConnectError::ClientExpired),
    (Alert::UnknownCA, ConnectError::ClientUntrusted),
    (Alert::BadCertificate, ConnectError::ClientUntrusted),
    (Alert::UnsupportedCertificate, ConnectError::ClientUntrusted),
    (Alert::CertificateUnknown, ConnectError::ClientUntrusted),
    // The signature is invalid: another CA of the same name issued the certificate.
    (Alert::DecryptError, ConnectError::ClientUntrusted),
];

impl ConnectError {
    /// Returns the reason that one error of a source chain shows.
    pub fn of(error: &(dyn StdError + 'static)) -> Option<Self> {
        match tls_error(error) {
            Some(rustls::Error::AlertReceived(alert)) => {
                ALERTS.iter().find(|(known, _)| known == alert).map(|(_, reason)| *reason)
            }
            Some(rustls::Error::InvalidCertificate(error)) => Self::of_server_certificate(error),
            Some(_) => None,
            // The HTTP library has no public type for this error.
            None => error.to_string().starts_with("dns error").then_some(Self::UnknownHost),
        }
    }

    fn of_server_certificate(error: &CertificateError) -> Option<Self> {
        use CertificateError as E;
        if matches!(error, E::UnknownIssuer | E::BadSignature) {
            return Some(Self::ServerUntrusted);
        }
        if matches!(error, E::NotValidForName | E::NotValidForNameContext { .. }) {
            return Some(Self::ServerName);
        }
        let is_expired = matches!(error, E::Expired | E::ExpiredContext { .. });
        let is_early = matches!(error, E::NotValidYet | E::NotValidYetContext { .. });
        (is_expired || is_early).then_some(Self::ServerExpired)
    }

    /// Returns the description of this reason for error messages.
    pub fn description(self) -> &'static str {
        DESCRIPTIONS.iter().find(|(reason, _)| *reason == self).map_or("", |(_, text)| text)
    }
}

/// Finds the TLS error wrapped in `error`. An `io::Error` omits its payload from the `source`
/// chain, so this function unwraps nested `io::Error` values explicitly.
pub(super) fn tls_error<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a rustls::Error> {
    let mut inner = error;
    loop {
        if let Some(tls) = inner.downcast_ref() {
            return Some(tls);
        }
        inner = inner.downcast_ref::<std::io::Error>()?.get_ref()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tls_errors_show_whose_certificate_is_invalid() {
        for (error, expected) in [
            (CertificateError::Expired.into(), Some(ConnectError::ServerExpired)),
            (CertificateError::UnknownIssuer.into(), Some(ConnectError::ServerUntrusted)),
            (CertificateError::NotValidForName.into(), Some(ConnectError::ServerName)),
            (
                rustls::Error::AlertReceived(Alert::CertificateExpired),
                Some(ConnectError::ClientExpired),
            ),
            (rustls::Error::AlertReceived(Alert::InternalError), None),
        ] {
            assert_eq!(ConnectError::of(&std::io::Error::other(error)), expected);
        }
    }
}
