//! Integration tests of the server, the CLI and the client. They form one binary, so that the server is linked only
//! once.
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
    clippy::too_many_lines,
    clippy::unwrap_used,
    missing_docs,
    unreachable_pub,
    reason = "a test fails by panicking"
)]

mod access_control;
mod authorization;
mod backup;
mod broker_cluster;
mod certificates;
mod circles;
mod cli_bench;
mod cli_cluster;
mod cli_config;
mod cli_groups;
mod cli_log;
mod cli_records;
mod cli_tour;
mod cli_usage;
mod client_consumer;
mod client_faults;
mod client_groups;
mod client_producer;
mod compaction;
mod compatibility;
mod consumers;
mod copies;
mod counted_work;
mod disk_damage;
mod disk_full;
mod docs;
mod examples;
mod faults;
mod five_nodes;
mod group_semantics;
mod groups;
mod groups_delivery;
mod groups_faults;
mod harness;
mod http_callers;
mod http_cluster;
mod http_consumers_v2;
mod http_errors;
mod http_group_streams;
mod http_groups;
mod http_idempotence;
mod http_native;
mod http_openapi;
mod http_proxies;
mod http_records;
mod http_streams;
mod idempotence;
mod kafka;
mod kafka_quotas;
mod kafka_semantics;
mod layers;
mod memory;
mod monitoring;
mod moves;
mod operations;
mod quorum;
mod retention;
mod sabotage;
mod secured;
mod slow_requests;
mod stalls;
mod start_stop;
mod strangers;
mod topics;
mod traces;
mod upgrade;
