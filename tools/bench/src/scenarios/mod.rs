//! The benchmarks, and the planning of their runs.

pub(super) mod churn;
pub(super) mod connections;
pub(super) mod decommission;
pub(super) mod failover;
pub(super) mod idle;
pub(super) mod keyed;
pub(super) mod plan;
pub(super) mod queue;
pub(super) mod run;
pub(super) mod suite;
pub(super) mod transactions;
pub(super) mod work;
