//! The facts about a connection that the listener attaches to each of its requests.

use crate::broker::Identity;
use std::net::IpAddr;

/// The connection of a request.
#[derive(Debug, Clone)]
pub(in crate::http) struct ConnectionInfo {
    /// The client's address.
    pub(in crate::http) ip: IpAddr,
    /// The identity in the client certificate, if there is one.
    pub(in crate::http) certificate_identity: Option<Identity>,
    /// Whether the connection uses TLS.
    pub(in crate::http) is_tls: bool,
}
