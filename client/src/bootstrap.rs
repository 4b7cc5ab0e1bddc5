//! How a producer or consumer gets its client: it creates one from broker addresses, or shares an
//! existing one.

use crate::{Client, Error, Security, address};
use std::fmt;
use std::time::Duration;

/// The connection settings of a producer or consumer builder.
#[derive(Clone, Default)]
pub(crate) struct Bootstrap {
    servers: Vec<String>,
    shared: Option<Client>,
    /// The credentials and CA certificates for a new client.
    pub(crate) security: Option<Security>,
}

impl Bootstrap {
    /// Returns the settings for a new client that connects to `servers`.
    pub(crate) fn servers(servers: Vec<String>) -> Self {
        Self { servers, ..Self::default() }
    }

    /// Returns the settings for sharing the connections, brokers and credentials of `client`.
    pub(crate) fn shared(client: &Client) -> Self {
        Self { shared: Some(client.clone()), ..Self::default() }
    }

    /// Checks that the settings are complete and do not conflict.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        match self.shared {
            None if self.servers.is_empty() => Err("no server was given"),
            Some(_) if self.security.is_some() => {
                Err("security cannot be set on a builder that shares an existing client")
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the client, whose calls time out after `timeout`.
    pub(crate) fn into_client(self, timeout: Duration) -> Result<Client, Error> {
        if let Some(client) = self.shared {
            return Ok(client.with_timeout(timeout));
        }
        for server in &self.servers {
            address(server).map_err(Error::Invalid)?;
        }
        Client::secured(&self.servers, timeout, &self.security.unwrap_or_default())
    }
}

/// Shows only the broker addresses, so that credentials do not reach logs.
impl fmt::Debug for Bootstrap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.shared {
            Some(client) => client.brokers.read().fmt(f),
            None => self.servers.fmt(f),
        }
    }
}
