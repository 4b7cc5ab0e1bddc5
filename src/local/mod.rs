//! The subcommands that run a node, open its files or describe the command line itself. The others
//! are in the crates `commands`, `bench` and `chaos`.

pub(crate) mod completions;
pub(crate) mod dev;
pub(crate) mod generate;
pub(crate) mod inspect;
pub(crate) mod log;
pub(crate) mod offline;
pub(crate) mod recover;
mod recover_node;
pub(crate) mod server;
pub(crate) mod systemd;
