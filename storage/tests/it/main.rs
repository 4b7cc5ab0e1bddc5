//! The integration tests of the `storage` crate. Two others have their own binaries, because
//! concurrent tests would disturb what they observe: `log_lines` captures tracing events, and
//! `state_flush` counts the flushes of a device.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::as_conversions,
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_sign_loss,
    clippy::wildcard_enum_match_arm,
    unreachable_pub,
    reason = "a test fails by panicking, and its numbers are small"
)]

mod engine_contract;
mod engine_power_cuts;
mod engine_segment;
mod log_damage;
mod log_faults;
mod log_interleavings;
mod log_model;
mod log_overlap;
mod log_packs;
mod log_power_cuts;
mod log_reads;
mod log_shortages;
mod log_stalls;
mod log_stepped;
mod log_store;
mod log_versions;
mod logs;
mod shared_damage;
mod state_shrink;
