//! Integration tests of the server, the CLI and the client. They form one binary, so that the
//! server is linked only once.
//!
//! `cargo test --test it NAME` runs the tests whose path contains `NAME`, for example `groups::`.
#![allow(
    clippy::as_conversions,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::disallowed_methods,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::items_after_statements,
    clippy::needless_range_loop,
    clippy::print_stderr,
    clippy::unwrap_used,
    missing_docs,
    unreachable_pub,
    reason = "a test fails by panicking"
)]

mod ageing;
mod cli;
mod client;
mod cluster;
mod combined;
mod compatibility;
mod copies;
mod corruption;
mod counted_work;
mod docs;
mod groups;
mod guard;
mod harness;
mod http;
mod kafka;
mod logs;
mod observability;
mod queues;
mod repo;
mod schemas;
mod security;
mod tier_location;
mod tiering;
mod undisturbed;
