//! The parts of a node that involve no other broker: the replicated state machines, the settings,
//! and security.
//!
//! ```text
//!   metadata               topics, brokers, users and the placement of replicas
//!   coordinator            consumer groups and transactions
//!   partition              one log to produce to and fetch from
//!   producers transaction  what a partition knows of idempotent and transactional producers
//!   idempotency_archive    the idempotency keys that have left a partition's or coordinator's state
//!   queue                  the progress of work queues in a partition
//!   registry               the subjects and schemas of the schema registry
//!   removal                the rules for removing records, and the holds that delay it
//!   retention compaction   the limits by age, by size and by key
//!   tier                   the records that are kept in a bucket
//!   security               authentication and authorization
//!   client_limits          client connections and their memory limits
//!   memory                 the node's memory limit, and the budgets that follow from it
//!   stages                 the latency breakdown of a request
//!   history                the rules and formats that only old data needs
//!   strict_json decoded_form  the JSON input that the HTTP API and the command line share
//!   config error event_gaps fan_out loss maps process records tasks
//! ```
//!
//! This crate is private to the workspace. Other programs use the `server` crate.

#![allow(missing_docs, reason = "the crate is private to the workspace")]

pub mod client_limits;
pub mod compaction;
pub mod config;
pub mod coordinator;
pub mod decoded_form;
pub mod error;
pub mod event_gaps;
pub mod fan_out;
mod history;
pub mod idempotency_archive;
mod invariants;
pub mod loss;
pub mod maps;
pub mod memory;
pub mod metadata;
pub mod partition;
pub mod process;
pub mod producers;
pub mod queue;
pub mod record_keys;
mod records;
pub mod registry;
pub mod removal;
pub mod retention;
pub mod security;
pub mod shared_rounds;
pub mod stages;
pub mod strict_json;
pub mod tasks;
pub mod tier;
pub mod transaction;
