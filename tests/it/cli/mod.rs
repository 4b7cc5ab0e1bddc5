//! Tests of the `ottla` commands.

pub mod bench;
#[cfg(target_os = "linux")]
mod chaos;
pub mod cluster;
pub mod config;
pub mod connection_errors;
pub mod delivery;
mod demo;
pub mod dev;
pub mod files;
pub mod groups;
mod held_back;
mod keys;
pub mod log;
pub mod queues;
pub mod records;
mod schemas;
pub mod search;
pub mod selection;
pub mod spellings;
pub mod tour;
pub mod transactions;
pub mod units;
pub mod usage;
pub mod waits;
