//! Tests of the Rust client.

pub mod consumer;
pub mod faults;
pub mod groups;
pub mod identity;
pub mod producer;
pub mod queues;
pub mod transactions;
