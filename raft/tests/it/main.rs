//! The integration tests of the `raft` crate. They form one binary, because each test binary
//! compiles its own copy of openraft's generic code.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::as_conversions,
    unreachable_pub,
    reason = "a test fails by panicking"
)]

mod cluster;
mod faults;
mod harness;
mod incomplete;
mod members;
mod merged;
mod ordered;
mod pipelined;
mod purge;
mod transport_bench;
mod transport_calls;
mod transport_connections;
