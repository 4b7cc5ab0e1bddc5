//! Copies topics into a cluster with their offsets. Restores and mirrors share this, and backups share its reading side.
//!
//! ```text
//!   remote     a cluster, with fallbacks for one below feature level 2
//!   log        a partition that can be read: in a cluster, or in a backup
//!   batch      cuts record batches, and adds tombstones to them
//!   lineage    compares leader epochs
//!   compare    compares records
//!   identity   decides whether an existing topic is a copy of a source
//!   plan       lists the changes that a topic needs, and makes none
//!   session    claims topics and applies their plans
//!   partition  copies the records of one partition
//!   offsets    reads and commits the offsets of many groups
//!   access     plans and applies users, ACLs, quotas and broker settings
//! ```
//!
//! A command keeps no state of its own. The target's metadata records the source of each copy, and a copy continues where its
//! partitions end, so a command can be killed at any point.

pub(crate) mod access;
pub(crate) mod batch;
mod compare;
mod identity;
pub(crate) mod lineage;
pub(crate) mod log;
pub(crate) mod offsets;
pub(crate) mod partition;
pub(crate) mod plan;
pub(crate) mod remote;
pub(crate) mod session;
pub(crate) mod source;
