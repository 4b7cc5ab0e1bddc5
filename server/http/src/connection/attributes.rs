//! The state of a connection that the listener attaches to each of its requests. It is one value,
//! because each extension of a request costs an allocation.

use super::delivery::DeliveryTracker;
use axum::http::Extensions;
use server_broker::Identity;
use server_core::client_limits::Caller;
use server_core::security::tls::Chain;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The connection of a request.
#[derive(Debug)]
pub(crate) struct ConnectionInfo {
    /// The client's address.
    pub(crate) ip: IpAddr,
    /// The identity in the client certificate, if there is one.
    pub(crate) certificate_identity: Option<Identity>,
    /// The certificates that the client presented.
    pub(crate) chain: Arc<Chain>,
    /// Whether the connection uses TLS.
    pub(crate) is_tls: bool,
    /// The limits of the client.
    pub(crate) caller: Caller,
    pub(crate) tracker: DeliveryTracker,
    /// Limits the requests in flight on the connection.
    pub(crate) request_permits: Arc<Semaphore>,
}

impl ConnectionInfo {
    /// Returns the connection from a request's extensions.
    pub(crate) fn of(extensions: &Extensions) -> Option<&Arc<Self>> {
        extensions.get()
    }
}
