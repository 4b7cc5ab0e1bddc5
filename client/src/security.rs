//! Authentication in both directions: of the cluster to the client, and of the client to the cluster.

use crate::Error;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::{Certificate, ClientBuilder};
use std::fmt;

/// What a client shows, and what it believes. Nothing of it is ever printed.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Security {
    /// Whose certificates are believed, in PEM: those that the system believes, if none are given. With them all
    /// connections are encrypted.
    pub authority: Option<Vec<u8>>,
    /// The name and the password to log in with.
    pub user: Option<(String, String)>,
    /// A certificate and its key, in PEM, which name the user in place of a password.
    pub certificate: Option<Vec<u8>>,
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.user.as_ref().map(|(name, _)| name);
        let has_authority = self.authority.is_some();
        f.debug_struct("Security")
            .field("authority", &has_authority)
            .field("user", &user)
            .finish_non_exhaustive()
    }
}

impl Security {
    /// The user of a line `NAME:PASSWORD`.
    pub fn user_of(line: &str) -> Option<(String, String)> {
        let (name, password) = line.trim_end_matches(['\r', '\n']).split_once(':')?;
        (!name.is_empty()).then(|| (name.to_owned(), password.to_owned()))
    }

    /// Has another client of `reqwest` use it. `is_encrypted`: brokers were named by `https://`.
    pub fn apply(
        &self,
        builder: ClientBuilder,
        is_encrypted: bool,
    ) -> Result<ClientBuilder, Error> {
        prepare_tls();
        let wrong = |error: reqwest::Error| Error::NotSent(format!("certificates: {error}").into());
        let builder = match &self.authority {
            Some(pem) => {
                let certificates = Certificate::from_pem_bundle(pem).map_err(wrong)?;
                if certificates.is_empty() {
                    let why = "there is no certificate to believe".to_owned();
                    return Err(Error::NotSent(why.into()));
                }
                builder.tls_certs_only(certificates)
            }
            None if is_encrypted => builder,
            // None is needed, and those of the system take a while to read.
            None => builder.tls_certs_only([]),
        };
        let builder = match &self.certificate {
            Some(pem) => builder.identity(reqwest::Identity::from_pem(pem).map_err(wrong)?),
            None => builder,
        };
        let Some((name, password)) = &self.user else { return Ok(builder) };
        let value = format!("Basic {}", BASE64.encode(format!("{name}:{password}")));
        let mut value = HeaderValue::from_str(&value).expect("base64 has no other characters");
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

/// Has every HTTP client of this process use the implementation of cryptography that this one uses. Clients do so by
/// themselves; a program calls it that makes a client of `reqwest` before, and has built that without TLS.
#[expect(
    deprecated,
    reason = "the other one takes twice as long to build; see docs/architecture.md"
)]
pub fn prepare_tls() {
    let mut provider = rustls::crypto::ring::default_provider();
    // P-384 comes first by default, and makes a handshake cost both sides several times as much.
    provider.kx_groups.sort_by_key(|group| group.name() == rustls::NamedGroup::secp384r1);
    // Another part of the program may have chosen one: that is as good.
    drop(provider.install_default());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_never_printed() {
        let user = Security::user_of("alice:a:b\n");
        assert_eq!(user, Some(("alice".to_owned(), "a:b".to_owned())));
        let security = Security { user, ..Security::default() };
        assert_eq!(
            format!("{security:?}"),
            "Security { authority: false, user: Some(\"alice\"), .. }"
        );
        assert_eq!(Security::user_of("alice"), None);
    }
}
