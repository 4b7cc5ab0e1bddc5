//! The public items of the private crates. Each is listed by name, so an item that one of those
//! crates exports for another does not become public by accident.

pub mod broker;
pub mod compaction;
pub mod config;
pub mod coordinator;
pub mod error;
pub mod http;
pub mod kafka;
pub mod metadata;
pub mod partition;
pub mod process;
pub mod producers;
pub mod queue;
pub mod retention;
pub mod security;
pub mod tasks;
#[doc(hidden)]
pub mod tier;
pub mod transaction;
