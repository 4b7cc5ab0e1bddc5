//! Runs nodes on one machine and breaks the links between them, for `ottla demo`, `ottla chaos`,
//! the fault harness and the integration tests.
//!
//! ```text
//!   ports    reserves the addresses of a node, also while it is down
//!   process  starts, signals and reaps a node, and kills it on drop
//!   proxy    accepts connections on a port, or refuses them for a while
//!   wire     forwards one connection, and lets the caller delay, hold or edit its bytes
//!   link     a proxy for one address, with a fault that can be switched
//!   owner    finds the process that opened a connection
//!   peer     a proxy that stands in for a node's peer port, and delays or isolates the node
//! ```
//!
//! The crate depends on no other crate of the workspace. Callers choose the flags of their nodes,
//! and ask their own clients whether a cluster is ready.

mod link;
mod owner;
pub mod peer;
mod ports;
mod process;
mod proxy;
mod wire;

pub use link::{Fault, Link};
pub use owner::{CAN_ISOLATE, check_isolation, find_owner};
pub use ports::Reservations;
pub use process::{Process, log_tail, node_command};
pub use proxy::{Port, Proxy, connect};
pub use wire::{Direct, Wire, forward};
