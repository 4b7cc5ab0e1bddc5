//! Tests of histories and their checker, which start no cluster.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::as_conversions,
    missing_docs,
    reason = "a test fails by panicking"
)]

mod golden;
mod history;
mod model;
