//! The producers and consumers that generate the load.

pub(super) mod auditor;
pub(super) mod consumer;
pub(super) mod keyed;
pub(super) mod preload;
pub(super) mod producer;
pub(super) mod queue;
pub(super) mod recorder;
pub(super) mod schedule;
pub(super) mod steady;
pub(super) mod subscriber;
pub(super) mod transactions;
pub(super) mod workers;
