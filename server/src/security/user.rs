//! Names of users.

use crate::error::{Error, ErrorKind};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The longest name, in bytes.
const NAME_BYTES_MAX: usize = 255;
/// What no name has: clients of Kafka cannot send the first two, and a colon ends the name where HTTP sends it with its
/// password.
const FORBIDDEN: &[char] = &[',', '=', ':'];
/// Who brings neither certificate nor password, as Kafka calls him.
const ANONYMOUS: &str = "ANONYMOUS";

/// The name of a user.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UserName(String);

impl UserName {
    /// Checks a name.
    pub fn new(name: &str) -> Result<Self, Error> {
        let refuse = |why: &str| {
            let message = format!("user {name:?}: {why}");
            Err(Error::new(ErrorKind::InvalidRequest, message))
        };
        if name.is_empty() || name.len() > NAME_BYTES_MAX {
            return refuse("a name has 1 to 255 bytes");
        }
        if name.contains(FORBIDDEN) || name.contains(char::is_control) || name == "*" {
            return refuse(
                "a name has no comma, no colon, no equals sign and no control character",
            );
        }
        Ok(Self(name.to_owned()))
    }

    /// Who has shown nothing.
    pub fn anonymous() -> Self {
        Self(ANONYMOUS.to_owned())
    }

    /// Whether nothing was shown.
    pub fn is_anonymous(&self) -> bool {
        self.0 == ANONYMOUS
    }

    /// The name as a string slice.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The user as access rules name him: `User:alice`.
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
    fn a_name_can_be_sent_by_every_client() {
        for name in ["alice", "Zoë", "a b", "CN;x", "ops/3"] {
            assert_eq!(UserName::new(name).unwrap().principal(), format!("User:{name}"));
        }
        for wrong in ["", "a,b", "a=b", "a:b", "a\nb", "*", &"x".repeat(256)] {
            assert!(UserName::new(wrong).is_err(), "{wrong:?}");
        }
    }
}
