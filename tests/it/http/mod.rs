//! Tests of the HTTP APIs.

pub mod callers;
pub mod console;
pub mod consumers_v2;
mod contracts;
pub mod counts;
pub mod decode;
pub mod defaults;
pub mod errors;
pub mod group_streams;
pub mod groups;
pub mod idempotence;
pub mod isolation;
pub mod key_window;
mod keys;
pub mod lost_responses;
pub mod mistakes;
pub mod native;
pub mod openapi;
pub mod proxies;
mod quiet_partitions;
pub mod records;
pub mod recreated;
pub mod request_keys;
pub mod streams;
pub mod transactions;
