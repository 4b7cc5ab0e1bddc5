//! Tests of the Rust client.

pub mod consumer;
pub mod faults;
pub mod groups;
pub mod identity;
mod keys;
pub mod producer;
pub mod queues;
pub mod transactions;
