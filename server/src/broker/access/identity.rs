//! The identity of a caller and the credential that proved it. Access lasts as long as that credential is valid.

use crate::metadata::AccessTable;
use crate::security::certificate::issued_at;
use crate::security::{Password, Tls, TokenHash, UserName};
use jiff::Timestamp;
use rustls::pki_types::CertificateDer;
use std::time::Duration;

/// An authenticated or anonymous client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The name of the authenticated user.
    pub user: UserName,
    /// The credential that authenticated the user.
    pub proof: Proof,
}

/// The credential with which a client authenticated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Proof {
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

fn now() -> i64 {
    Timestamp::now().as_second()
}

impl Identity {
    /// Returns the identity of a connection: the user that its certificate names, or the anonymous user.
    pub fn of_connection(certified: Option<UserName>) -> Self {
        let user = certified.unwrap_or_else(UserName::anonymous);
        Self { user, proof: Proof::Connection }
    }

    /// Returns the identity that a verified client certificate proves, if it names a user.
    pub(crate) fn of_certificate(tls: &Tls, certificate: &CertificateDer<'_>) -> Option<Self> {
        let proof = Proof::Certificate { issued_ms: issued_at(certificate)? };
        Some(Self { user: tls.user_of(certificate)?, proof })
    }

    /// Returns whether the credential is neither revoked nor expired.
    pub fn counts(&self, table: &AccessTable) -> bool {
        !self.is_revoked(table) && self.last_second(table).is_none_or(|last| now() <= last)
    }

    /// Returns whether the user or the token was deleted, or the password was changed.
    pub fn is_revoked(&self, table: &AccessTable) -> bool {
        match &self.proof {
            Proof::Connection => !self.user.is_anonymous() && !table.mentions(&self.user),
            Proof::Certificate { issued_ms } => {
                table.is_deleted(&self.user)
                    || table.deleted_at(&self.user).is_some_and(|at_ms| *issued_ms <= at_ms)
            }
            Proof::Password(password) => {
                table.user(&self.user).is_none_or(|user| user.password != *password)
            }
            Proof::Token(hash) => table.token(hash).is_none(),
            Proof::Signed { .. } => table.is_deleted(&self.user),
        }
    }

    /// Returns the time until the credential expires, or `None` if it has no expiry.
    pub fn ends_in(&self, table: &AccessTable) -> Option<Duration> {
        // The credential is valid until the end of its last second.
        let end_ms = self.last_second(table)?.saturating_add(1).saturating_mul(1000);
        let left_ms = end_ms.saturating_sub(Timestamp::now().as_millisecond());
        Some(Duration::from_millis(u64::try_from(left_ms).unwrap_or(0)))
    }

    /// Returns the last second in which a token is valid. The listeners check the expiry of certificates.
    fn last_second(&self, table: &AccessTable) -> Option<i64> {
        match &self.proof {
            Proof::Connection | Proof::Certificate { .. } | Proof::Password(_) => None,
            Proof::Token(hash) => table.token(hash).and_then(|token| token.expires),
            Proof::Signed { until } => Some(*until),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{Command, Image, User};
    use crate::security::Token;

    #[test]
    fn identity_stays_valid_until_its_credential_is_revoked() {
        let user = UserName::new("alice").unwrap();
        let (_, hash) = TokenHash::make();
        let mut image = Image::default();
        let password = Password::of("one");
        let identity = |proof: Proof| Identity { user: user.clone(), proof };
        let all = [
            identity(Proof::Connection),
            identity(Proof::Password(password.clone())),
            identity(Proof::Token(hash)),
        ];
        assert!(all.iter().all(|it| !it.counts(image.access())));
        let set = |password: &Password| {
            let user = User { password: password.clone(), ..User::default() };
            Command::SetUser { name: identity(Proof::Connection).user, user: Some(user) }
        };
        image.apply(set(&password)).unwrap();
        let token = Token { user: user.clone(), name: "t".to_owned(), expires: Some(now() + 60) };
        image.apply(Command::SetToken { hash, token: Some(token) }).unwrap();
        assert!(all.iter().all(|it| it.counts(image.access())));
        assert!(all[2].ends_in(image.access()).is_some_and(|left| left.as_secs() > 30));
        image.apply(set(&Password::of("two"))).unwrap();
        image.apply(Command::SetToken { hash, token: None }).unwrap();
        let counts: Vec<bool> = all.iter().map(|it| it.counts(image.access())).collect();
        assert_eq!(counts, [true, false, false]);
        let signed = |until| identity(Proof::Signed { until }).counts(image.access());
        assert!(signed(now() + 60) && !signed(now() - 60));
        assert!(Identity::of_connection(None).counts(image.access()));
    }
}
