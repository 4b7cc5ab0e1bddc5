//! The facts about a connection that the listener attaches to each of its requests.

use crate::broker::Identity;
use std::net::IpAddr;

/// The connection of a request.
#[derive(Debug, Clone)]
pub(super) struct Connected {
    /// The client's address.
    pub(super) ip: IpAddr,
    /// The identity in the client certificate, if there is one.
    pub(super) certified: Option<Identity>,
    /// Whether the connection uses TLS.
    pub(super) is_tls: bool,
}
