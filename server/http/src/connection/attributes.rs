//! The facts about a connection that the listener attaches to each of its requests.

use server_broker::Identity;
use server_core::security::tls::Chain;
use std::net::IpAddr;
use std::sync::Arc;

/// The connection of a request.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionInfo {
    /// The client's address.
    pub(crate) ip: IpAddr,
    /// The identity in the client certificate, if there is one.
    pub(crate) certificate_identity: Option<Identity>,
    /// The certificates that the client presented.
    pub(crate) chain: Arc<Chain>,
    /// Whether the connection uses TLS.
    pub(crate) is_tls: bool,
}
