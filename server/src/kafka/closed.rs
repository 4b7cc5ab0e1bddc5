//! What ends a connection, other than its client.

use protocol::kafka::Malformed;
use std::io;

/// Why a connection is closed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Closed {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("a request of {length} bytes: at most {most} are taken")]
    Length { length: i32, most: usize },
    #[error("it ended within a request")]
    Short,
    #[error("its client was too slow")]
    Slow,
    #[error("too many bytes of requests or answers are under way")]
    Busy,
    #[error("a request that cannot be read: {0}")]
    Malformed(#[from] Malformed),
    #[error("version {version} of API {key} is not served")]
    Unserved { key: i16, version: i16 },
    #[error("its client has not logged in")]
    NotLoggedIn,
    #[error("the credentials of its client have expired or were revoked")]
    Revoked,
    #[error("the login of its client cannot be checked at the moment")]
    LoginPostponed,
    #[error("the certificate of its client counts no more: {0}")]
    Certificate(String),
    #[error("this node has started and does not know yet who may do what")]
    Starting,
    #[error("a produce without an acknowledgement failed: {0}")]
    Unacknowledged(String),
}
