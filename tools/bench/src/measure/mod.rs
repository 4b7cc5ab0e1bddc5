//! Measurement of throughput, latency and resource usage.

pub(super) mod baseline;
pub(super) mod cost;
pub(super) mod counts;
pub(super) mod flow;
pub(super) mod meter;
