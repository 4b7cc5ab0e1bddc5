//! Authentication and authorization have no gaps: caches, revocation, tokens and terminal output.

mod acls;
mod caching;
mod certificates;
mod disks;
mod event_source;
mod keys;
mod mismatches;
mod moments;
pub mod node;
pub mod provider;
mod queues;
mod revocation;
mod root_certificates;
mod sasl;
mod secrecy;
mod single_sign_on;
mod terminal;
mod tickets;
mod tiering;
mod transactions;
