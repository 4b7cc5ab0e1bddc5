//! User names and their validation.

use crate::error::{Error, ErrorKind};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum length of a user name, in bytes.
const NAME_BYTES_MAX: usize = 255;
/// The characters that the name of a password user cannot contain. Kafka clients cannot send the
/// first two, and a colon ends the name in HTTP Basic authentication.
const FORBIDDEN: &[char] = &[',', '=', ':'];
/// Kafka's name for a client that presents no credentials.
const ANONYMOUS: &str = "ANONYMOUS";

/// The name of a user.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UserName(String);

impl UserName {
    /// Validates the name of a user that logs in with a password.
    pub fn new(name: &str) -> Result<Self, Error> {
        let reject = |reason: &str| {
            let message = format!("user {name:?}: {reason}");
            Err(Error::new(ErrorKind::InvalidRequest, message))
        };
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return reject("a name must have 1 to 255 bytes");
        }
        if name.contains(FORBIDDEN) || name.contains(char::is_control) || name == "*" {
            return reject(
                "a name must not be * or contain a comma, colon, equals sign or control character",
            );
        }
        Ok(Self(name.to_owned()))
    }

    /// Checks a name from a certificate or an identity provider, such as
    /// `system:serviceaccount:shop:api`.
    ///
    /// Such a name is never sent with a password, so it may contain the characters that
    /// [`UserName::new`] rejects for that reason.
    pub fn external(name: &str) -> Result<Self, Error> {
        let reason = if name.is_empty() || name.len() > NAME_BYTES_MAX {
            "a name must have 1 to 255 bytes"
        } else if name.contains(char::is_control) || name == "*" {
            "a name must not be * or contain a control character"
        } else {
            return Ok(Self(name.to_owned()));
        };
        Err(Error::new(ErrorKind::InvalidRequest, format!("user {name:?}: {reason}")))
    }

    /// Checks the name by which an ACL or a quota refers to a user, and rejects common mistakes
    /// that would match no client.
    pub fn referenced(name: &str) -> Result<Self, Error> {
        let kind = name.split_once(':').map(|(kind, _)| kind.to_ascii_lowercase());
        let reason = if matches!(kind.as_deref(), Some("user" | "role" | "group")) {
            "a user name cannot start with a principal type"
        } else if name.contains('*') {
            "* matches all users and cannot be part of a name; an ACL for several users needs a role"
        } else if name.trim() != name {
            "the name starts or ends with whitespace"
        } else if name.split(',').any(|part| part.trim_start().starts_with("CN=")) {
            "a certificate's user is its common name, or the result of --certificate-names, not its whole subject"
        } else {
            return Self::external(name);
        };
        Err(Error::new(ErrorKind::InvalidRequest, format!("user {name:?}: {reason}")))
    }

    /// Rejects a name that looks like another one, and that no ACL could refer to. This applies
    /// only to a new user, so that an existing one can still log in and be changed.
    pub fn check_new(&self) -> Result<(), Error> {
        if self.0.trim() == self.0 {
            return Ok(());
        }
        let message = format!("user {:?}: the name starts or ends with whitespace", self.0);
        Err(Error::new(ErrorKind::InvalidRequest, message))
    }

    /// Returns the name of an unauthenticated client.
    pub fn anonymous() -> Self {
        Self(ANONYMOUS.to_owned())
    }

    /// Returns whether this is the name of an unauthenticated client.
    pub fn is_anonymous(&self) -> bool {
        self.0 == ANONYMOUS
    }

    /// Returns the name as a string slice.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the user's ACL principal, such as `User:alice`.
    pub fn principal(&self) -> String {
        format!("User:{}", self.0)
    }
}

impl fmt::Display for UserName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acls_can_name_the_subjects_of_identity_providers() {
        for name in ["system:serviceaccount:shop:api", "f:8c1e:alice", "auth0|17", "YQ==", "bob"] {
            assert_eq!(UserName::referenced(name).unwrap().as_str(), name);
        }
        for invalid in ["", "*", "a\nb", "User:bob", "role:ops", "team-*", "bob ", "O=a, CN=bob"] {
            assert!(UserName::referenced(invalid).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn user_names_are_limited_to_what_every_client_can_send() {
        for name in ["alice", "Zoë", "a b", "CN;x", "ops/3"] {
            assert_eq!(UserName::new(name).unwrap().principal(), format!("User:{name}"));
        }
        for invalid in ["", "a,b", "a=b", "a:b", "a\nb", "*", &"x".repeat(256)] {
            assert!(UserName::new(invalid).is_err(), "{invalid:?}");
        }
    }
}
