//! Control of a running demo from another terminal, through a Unix socket of its supervisor. The
//! nodes themselves have no interface that injects faults.
//!
//! ```text
//!   messages   the request and the response of one connection
//!   socket     where the sockets are, and the lock of a data directory
//!   server     the supervisor's end
//!   discovery  selects the demo that a command applies to
//!   commands   `ottla demo kill` and its siblings
//! ```

pub(super) mod commands;
pub(super) mod discovery;
pub(super) mod messages;
pub(super) mod server;
pub(super) mod socket;
