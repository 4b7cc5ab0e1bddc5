//! The identity of a caller and the credential that proved it. Access lasts as long as that
//! credential is valid.

use jiff::Timestamp;
use rustls::pki_types::CertificateDer;
use server_core::metadata::AccessTable;
use server_core::security::certificate::issued_at;
use server_core::security::{Password, Tls, TokenHash, UserName};
use std::time::Duration;

/// An authenticated or anonymous client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The name of the authenticated user.
    pub user: UserName,
    /// The credential that authenticated the user.
    pub proof: Credential,
}

/// The credential with which a client authenticated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Credential {
    /// The certificate of the connection, or no credential for an anonymous client.
    Connection,
    /// A password, represented by the verifiers that were stored at login.
    Password(Password),
    /// One of the user's API tokens.
    Token(TokenHash),
    /// A token signed by an identity provider.
    Signed {
        /// The last second in which the token is valid, in seconds since the Unix epoch.
        until: i64,
    },
    /// A verified client certificate.
    Certificate {
        /// When the certificate was issued, in milliseconds since the Unix epoch.
        issued_ms: i64,
    },
}

fn now_seconds() -> i64 {
    Timestamp::now().as_second()
}

impl Identity {
    /// Returns the identity of a connection: the user that its certificate names, or the anonymous
    /// user.
    pub fn of_connection(cert_user: Option<UserName>) -> Self {
        let user = cert_user.unwrap_or_else(UserName::anonymous);
        Self { user, proof: Credential::Connection }
    }

    /// Returns the identity that a verified client certificate proves, if it names a user.
    pub fn of_certificate(tls: &Tls, certificate: &CertificateDer<'_>) -> Option<Self> {
        let proof = Credential::Certificate { issued_ms: issued_at(certificate)? };
        Some(Self { user: tls.user_of(certificate)?, proof })
    }

    /// Returns whether the credential is neither revoked nor expired.
    pub fn is_valid(&self, table: &AccessTable) -> bool {
        !self.is_revoked(table) && self.valid_until(table).is_none_or(|last| now_seconds() <= last)
    }

    /// Returns whether the user or the token was deleted, or the password was changed.
    pub fn is_revoked(&self, table: &AccessTable) -> bool {
        match &self.proof {
            Credential::Connection => !self.user.is_anonymous() && !table.mentions(&self.user),
            Credential::Certificate { issued_ms } => {
                table.is_deleted(&self.user)
                    || table.deleted_at(&self.user).is_some_and(|at_ms| *issued_ms <= at_ms)
            }
            Credential::Password(password) => {
                table.user(&self.user).is_none_or(|user| user.password != *password)
            }
            Credential::Token(hash) => table.token(hash).is_none(),
            Credential::Signed { .. } => table.is_deleted(&self.user),
        }
    }

    /// Returns the time until the credential expires, or `None` if it has no expiry.
    pub fn expires_in(&self, table: &AccessTable) -> Option<Duration> {
        // The credential is valid until the end of its last second.
        let end_ms = self.valid_until(table)?.saturating_add(1).saturating_mul(1000);
        let remaining_ms = end_ms.saturating_sub(Timestamp::now().as_millisecond());
        Some(Duration::from_millis(u64::try_from(remaining_ms).unwrap_or(0)))
    }

    /// Returns the last second in which a token is valid. The listeners check the expiry of
    /// certificates.
    fn valid_until(&self, table: &AccessTable) -> Option<i64> {
        match &self.proof {
            Credential::Connection | Credential::Certificate { .. } | Credential::Password(_) => {
                None
            }
            Credential::Token(hash) => table.token(hash).and_then(|token| token.expires),
            Credential::Signed { until } => Some(*until),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use server_core::metadata::{Command, Image, User};
    use server_core::security::Token;

    #[test]
    fn identity_stays_valid_until_its_credential_is_revoked() {
        let user = UserName::new("alice").unwrap();
        let (_, hash) = TokenHash::generate();
        let mut image = Image::default();
        let password = Password::of("one");
        let identity = |proof: Credential| Identity { user: user.clone(), proof };
        let all = [
            identity(Credential::Connection),
            identity(Credential::Password(password.clone())),
            identity(Credential::Token(hash)),
        ];
        assert!(all.iter().all(|it| !it.is_valid(image.access())));
        let set = |password: &Password| {
            let user = User { password: password.clone(), ..User::default() };
            Command::SetUser { name: identity(Credential::Connection).user, user: Some(user) }
        };
        image.apply(set(&password)).unwrap();
        let token =
            Token { user: user.clone(), name: "t".to_owned(), expires: Some(now_seconds() + 60) };
        image.apply(Command::SetToken { hash, token: Some(token) }).unwrap();
        assert!(all.iter().all(|it| it.is_valid(image.access())));
        assert!(
            all[2].expires_in(image.access()).is_some_and(|remaining| remaining.as_secs() > 30)
        );
        image.apply(set(&Password::of("two"))).unwrap();
        image.apply(Command::SetToken { hash, token: None }).unwrap();
        let validity: Vec<bool> = all.iter().map(|it| it.is_valid(image.access())).collect();
        assert_eq!(validity, [true, false, false]);
        let signed = |until| identity(Credential::Signed { until }).is_valid(image.access());
        assert!(signed(now_seconds() + 60) && !signed(now_seconds() - 60));
        assert!(Identity::of_connection(None).is_valid(image.access()));
    }
}
