//! The contents and the text of a ticket. Its holder can decode it, so it contains no secret.
//! Nodes of different versions exchange these types, so they cannot change shape.

use super::target::Target;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::security::tls::{Chain, NodeSignature};
use server_core::security::{TokenHash, UserName};
use sha2::{Digest as _, Sha256};
use std::time::Duration;
use storage::codec;

/// The default and maximum time in which a ticket can start a read.
pub(crate) const LIFETIME_MAX: Duration = Duration::from_mins(1);
/// How far the issuer's clock may be ahead. It bounds the life of a ticket from a wrong clock.
const CLOCK_SKEW_MAX: Duration = Duration::from_mins(1);
/// The maximum length of a ticket's text, most of which is certificates.
const TICKET_BYTES_MAX: usize = 16 * 1024;

/// The permission to start one read until a certain time.
#[derive(Serialize, Deserialize)]
pub(crate) struct Ticket {
    /// In milliseconds since the Unix epoch.
    expires_ms: i64,
    /// The hash of the target and the expiry time.
    digest: [u8; 32],
    /// `None` for an anonymous client.
    pub(super) login: Option<(Login, NodeSignature)>,
}

/// The user who requested a ticket.
#[derive(Serialize, Deserialize)]
pub(super) struct Login {
    pub(super) user: UserName,
    pub(super) proof: Proof,
}

/// As much of a credential as a node needs to tell whether it is still valid.
#[derive(Serialize, Deserialize)]
pub(super) enum Proof {
    /// The digest of a password's salts.
    Password([u8; 32]),
    Token(TokenHash),
    Signed {
        until: i64,
    },
    Certificate {
        issued_ms: i64,
        chain: Chain,
    },
}

impl Ticket {
    /// Creates the ticket of an anonymous client.
    pub(super) fn new(target: &Target, now_ms: i64, lifetime: Duration) -> Self {
        let expires_ms = later(now_ms, lifetime);
        Self { expires_ms, digest: digest(target, expires_ms), login: None }
    }

    /// Returns what the issuing node signs.
    pub(super) fn signed_message(&self, login: &Login) -> Vec<u8> {
        codec::encode(&("stream ticket", self.digest, login))
    }

    /// Checks the target and the time, but not the login.
    pub(super) fn check(&self, target: &Target, now_ms: i64) -> Result<(), Error> {
        if self.digest != digest(target, self.expires_ms) {
            Err(invalid("it was issued for another path or other parameters"))
        } else if now_ms >= self.expires_ms {
            Err(invalid("it has expired"))
        } else if self.expires_ms > later(now_ms, LIFETIME_MAX + CLOCK_SKEW_MAX) {
            Err(invalid("the clock of the node that issued it is ahead of this node's"))
        } else {
            Ok(())
        }
    }

    pub(super) fn encode(&self) -> Result<String, Error> {
        let text = BASE64.encode(codec::encode(self));
        if text.len() > TICKET_BYTES_MAX {
            let message = format!(
                "the certificates of the node and the user need a ticket of {} bytes; the limit is {TICKET_BYTES_MAX}",
                text.len()
            );
            return Err(Error::new(ErrorKind::PolicyViolation, message));
        }
        Ok(text)
    }

    pub(crate) fn decode(text: &str) -> Result<Self, Error> {
        if text.len() > TICKET_BYTES_MAX {
            return Err(invalid(&format!("it exceeds the limit of {TICKET_BYTES_MAX} bytes")));
        }
        let bytes = BASE64.decode(text).ok();
        let ticket =
            bytes.and_then(|bytes| codec::decode_within::<_, TICKET_BYTES_MAX>(&bytes).ok());
        ticket.ok_or_else(|| invalid("it is malformed"))
    }
}

/// Returns the error for a rejected ticket. `reason` must not quote the ticket.
pub(super) fn invalid(reason: &str) -> Error {
    let message = format!("the ticket is invalid: {reason}; POST /v1/tickets issues a new one");
    Error::new(ErrorKind::Unauthenticated, message)
}

fn digest(target: &Target, expires_ms: i64) -> [u8; 32] {
    Sha256::digest(codec::encode(&(target, expires_ms))).into()
}

fn later(time_ms: i64, by: Duration) -> i64 {
    time_ms.saturating_add(i64::try_from(by.as_millis()).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_is_valid_for_its_lifetime_and_a_bounded_clock_skew() {
        let target = Target::parse("/v1/topics/t/records").unwrap();
        let text = Ticket::new(&target, 0, LIFETIME_MAX).encode().unwrap();
        let mut ticket = Ticket::decode(&text).unwrap();
        for (now_ms, is_valid) in
            [(-60_001, false), (-60_000, true), (0, true), (59_999, true), (60_000, false)]
        {
            assert_eq!(ticket.check(&target, now_ms).is_ok(), is_valid, "{now_ms}");
        }
        ticket.expires_ms += 1;
        assert!(ticket.check(&target, 0).is_err());
    }
}
