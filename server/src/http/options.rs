//! The options of the HTTP server.

use super::access::Access;
use super::console::Console;
use super::limits::Limits;
use crate::security::Tls;
use prometheus_client::registry::Registry;
use std::sync::Arc;
use storage::MemoryPart;

/// Registers metrics of another part of the node.
pub(super) type RegisterMetrics = Box<dyn FnOnce(&mut Registry) + Send>;

/// Tells the memory that another part of the node takes.
pub(super) type TellMemory = Box<dyn Fn() -> Vec<MemoryPart> + Send + Sync>;

/// What `/metrics` shows of another part of the node.
pub struct OtherMetrics {
    /// Registers its metrics.
    pub metrics: RegisterMetrics,
    /// Reports the memory that this part uses.
    pub memory: TellMemory,
}

/// How HTTP is served.
#[derive(Default)]
pub struct HttpOptions {
    /// What callers may use.
    pub limits: Limits,
    /// The names that it is reached by, and whose pages may use it.
    pub access: Access,
    /// Its pages for a browser.
    pub console: Console,
    /// What `/metrics` shows of another part of the node.
    pub other_metrics: Option<OtherMetrics>,
    /// What the node shows its callers, if their connections are encrypted.
    pub tls: Option<Arc<Tls>>,
}
