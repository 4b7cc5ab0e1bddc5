//! The test support that the `raft` crate's integration tests share with the simulation of Raft
//! groups.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

pub mod invariants;
pub mod workload;
