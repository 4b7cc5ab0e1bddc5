//! The reasons for which the server closes a connection.

use protocol::kafka::Malformed;
use server_core::partition::StreamError;
use std::io;

/// The reason for closing a connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloseReason {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("a request of {length} bytes is outside the limit of {limit} bytes")]
    Length { length: i32, limit: usize },
    #[error("the connection ended in the middle of a request")]
    Truncated,
    #[error("the client was too slow")]
    TimedOut,
    #[error("too many bytes of requests or responses are in flight")]
    Busy,
    #[error("a fetch was interrupted, and the client will repeat it: {0}")]
    Interrupted(#[from] StreamError),
    #[error("malformed request: {0}")]
    Malformed(#[from] Malformed),
    #[error("version {version} of API {key} is not supported")]
    UnsupportedVersion { key: i16, version: i16 },
    #[error("the client has not logged in")]
    NotLoggedIn,
    #[error("the client's credentials have expired or were revoked")]
    Revoked,
    #[error("the client's login cannot be checked at the moment")]
    LoginPostponed,
    #[error("the client certificate is no longer valid: {0}")]
    Certificate(String),
    #[error("this node has not loaded the users and ACLs yet")]
    Starting,
    #[error("a produce request with acks=0 failed: {0}")]
    ProduceFailed(String),
}
