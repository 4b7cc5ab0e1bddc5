//! Tests of replication, failover, membership and upgrades.

pub mod faults;
pub mod five_nodes;
pub mod idempotence;
pub mod in_process;
mod joining;
mod many_cores;
pub mod moves;
mod names;
pub mod operations;
mod planner;
pub mod quorum;
mod racks;
mod recovery;
pub mod slow_nodes;
mod stale_metadata;
mod stalls;
pub mod start_stop;
mod unconfirmed;
pub mod upgrade;
mod what_if;
