//! Backups, restores and mirrors: the target equals the source, or the command fails and changes
//! nothing.

mod access;
mod backups;
mod bank;
pub mod basics;
mod copiers;
mod cuts;
mod failover;
mod groups;
mod holds;
mod migration;
mod mirrors;
mod model;
mod open_transactions;
mod queues;
mod restores;
pub mod site;
mod tiering;
mod transactions;
