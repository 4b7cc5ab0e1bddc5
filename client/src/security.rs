//! Authentication in both directions: of the cluster to the client, and of the client to the
//! cluster.

use crate::Error;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::{Certificate, ClientBuilder};
use std::fmt;

/// A client's credentials and trusted CA certificates. The `Debug` output omits passwords, keys and
/// certificates.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Security {
    /// The trusted CA certificates in PEM format, or `None` to use the system's root certificates.
    /// Setting this enables TLS for all connections.
    pub authority: Option<Vec<u8>>,
    /// The user name and password to authenticate with.
    pub user: Option<(String, String)>,
    /// A client certificate and its private key in PEM format, which authenticate the user instead
    /// of a password.
    pub certificate: Option<Vec<u8>>,
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.as_ref().map(|(name, _)| name);
        let has_ca = self.authority.is_some();
        f.debug_struct("Security")
            .field("authority", &has_ca)
            .field("user", &user)
            .finish_non_exhaustive()
    }
}

impl Security {
    /// Parses a `NAME:PASSWORD` line into a user name and a password. A leading byte order mark is
    /// ignored.
    pub fn parse_credentials(line: &str) -> Option<(String, String)> {
        let line = line.strip_prefix('\u{feff}').unwrap_or(line);
        let (name, password) = line.trim_end_matches(['\r', '\n']).split_once(':')?;
        (!name.is_empty()).then(|| (name.to_owned(), password.to_owned()))
    }

    /// Applies these settings to a `reqwest` client builder. Set `is_encrypted` if the client
    /// connects with `https://`.
    pub fn apply(
        &self,
        builder: ClientBuilder,
        is_encrypted: bool,
    ) -> Result<ClientBuilder, Error> {
        prepare_tls();
        let certificate_error =
            |error: reqwest::Error| Error::NotSent(format!("certificates: {error}").into());
        let decode = |pem: &[u8]| {
            let text = protocol::text::decode_pem(pem).map(String::into_bytes);
            text.map_err(|error| Error::NotSent(format!("certificates: {error}").into()))
        };
        let builder = match &self.authority {
            Some(pem) => {
                let certificates =
                    Certificate::from_pem_bundle(&decode(pem)?).map_err(certificate_error)?;
                if certificates.is_empty() {
                    let reason = "the CA bundle contains no certificate".to_owned();
                    return Err(Error::NotSent(reason.into()));
                }
                builder.tls_certs_only(certificates)
            }
            None if is_encrypted => builder,
            // Plain HTTP needs no root certificates, and loading those of the system is slow.
            None => builder.tls_certs_only([]),
        };
        let builder = match &self.certificate {
            Some(pem) => builder
                .identity(reqwest::Identity::from_pem(&decode(pem)?).map_err(certificate_error)?),
            None => builder,
        };
        let Some((name, password)) = &self.user else { return Ok(builder) };
        let value = format!("Basic {}", BASE64.encode(format!("{name}:{password}")));
        let mut value = HeaderValue::from_str(&value).expect("base64 is valid in a header");
        value.set_sensitive(true);
        Ok(builder.default_headers(HeaderMap::from_iter([(AUTHORIZATION, value)])))
    }
}

/// Checks that this machine has root certificates, which HTTPS needs unless a CA is specified.
///
/// # Errors
///
/// Returns a message for the user that explains how to provide them.
pub fn check_root_certificates() -> Result<(), String> {
    prepare_tls();
    // Loading the root certificates is the only step of a default build that can fail.
    ClientBuilder::new().build().map(drop).map_err(|_no_roots| {
        "this machine has no root certificates to verify an HTTPS server; install the \
         ca-certificates package, or set SSL_CERT_FILE to a CA certificate"
            .to_owned()
    })
}

/// Installs this crate's cryptography provider as the process-wide default for `rustls`.
///
/// Creating an Ottla client does this automatically. Call it explicitly if your program creates a
/// `reqwest` client before any Ottla client, and `reqwest` was built without a TLS provider.
#[expect(
    deprecated,
    reason = "the default provider takes twice as long to build; see docs/internals/decisions.md"
)]
pub fn prepare_tls() {
    let mut provider = rustls::crypto::ring::default_provider();
    // P-384 comes first by default, and makes a handshake cost both sides several times as much.
    provider.kx_groups.sort_by_key(|group| group.name() == rustls::NamedGroup::secp384r1);
    // Another part of the program may have installed a provider already, which is fine.
    drop(provider.install_default());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_never_printed() {
        let user = Security::parse_credentials("alice:a:b\n");
        assert_eq!(user, Some(("alice".to_owned(), "a:b".to_owned())));
        let security = Security { user, ..Security::default() };
        assert_eq!(
            format!("{security:?}"),
            "Security { authority: false, user: Some(\"alice\"), .. }"
        );
        assert_eq!(Security::parse_credentials("alice"), None);
    }
}
