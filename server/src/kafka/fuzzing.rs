//! What the fuzzer (`tests/fuzz`) reaches of this interface: the messages of logins.

use super::sasl;

/// Name and password of a message of `PLAIN`.
pub fn read_plain(message: &[u8]) -> Option<(&str, &str)> {
    sasl::read_plain(message)
}

/// Whom to act as, and the token, of a message of `OAUTHBEARER`.
pub fn read_bearer(message: &[u8]) -> Option<(&str, &str)> {
    sasl::read_bearer(message)
}
