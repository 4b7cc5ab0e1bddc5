//! Decides which brokers have which replicas. Every decision is a pure function of the metadata and
//! a [`Snapshot`] of the brokers, so the controller, dry runs and reports agree.
//!
//! [`plan`] pursues these goals in order. Each goal sees the moves of the earlier ones.
//!
//! | module | goal |
//! |---|---|
//! | `abandon` | End automatic moves that have become harmful or unnecessary |
//! | `repair` | Replace the replicas of lost and leaving brokers, and add missing ones |
//! | `spread` | Restore the widest spread over racks |
//! | `relief` | Free space on low disks |
//! | `balance` | Even out the disks, the replicas and the preferred leaders |
//!
//! Invariants, which `properties` checks on generated clusters:
//!
//! - A move adds a replica only to an active broker that is up, and leaves its disk above the low
//!   threshold after all moves in progress. `projection` enforces this for every goal and request.
//! - No move lowers a replication factor, and only a repair may narrow a spread.
//! - A later goal never undoes an earlier one, so a quiet cluster reaches a state without moves.
//!
//! `creation` places new partitions, `requests` plans requested moves, `voters` chooses the
//! metadata voters, and `what_if` plans the repair of a failure that has not happened.

mod abandon;
mod balance;
pub(crate) mod creation;
mod history;
#[cfg(test)]
mod model;
mod outcome;
mod projection;
#[cfg(test)]
mod properties;
pub(crate) mod racks;
mod relief;
mod repair;
pub(crate) mod requests;
mod snapshot;
mod spread;
#[cfg(test)]
mod tests;
pub(crate) mod voters;
pub(crate) mod what_if;

pub(crate) use history::History;
pub(crate) use outcome::{MovePlan, Reason};
pub(crate) use projection::{Projection, Purpose};
pub(crate) use repair::DEFAULT_REPLICAS;
pub(crate) use snapshot::{BrokerFacts, Condition, Disk, LogFacts, Snapshot, placements};

use server_core::metadata::{BrokerState, Image};
use storage::DiskState;

/// The goals that can be switched off.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Goals {
    /// Whether to restore the spread over racks and to relieve low disks.
    pub(crate) protect: bool,
    pub(crate) balance: bool,
}

impl Goals {
    pub(crate) const ALL: Self = Self { protect: true, balance: true };
}

/// Returns the moves to start now, and the needs that no move can meet.
pub(crate) fn plan(image: &Image, snapshot: &Snapshot, goals: Goals) -> MovePlan {
    let mut projection = Projection::new(image, snapshot);
    abandon::plan(&mut projection);
    repair::plan(&mut projection);
    if goals.protect {
        spread::plan(&mut projection);
        relief::plan(&mut projection);
    }
    if goals.balance {
        balance::plan(&mut projection);
    }
    projection.finish()
}

/// Returns whether [`plan`] could return anything. This needs no sizes, so a cluster in good order
/// does not measure its logs every second.
pub(crate) fn may_have_work(image: &Image, snapshot: &Snapshot, goals: Goals) -> bool {
    let loses_replicas = |node| {
        let broker = snapshot.broker(node);
        broker.condition == Condition::Lost
            || image.state_of(node) == BrokerState::Leaving
            || (goals.protect && broker.disk_state != DiskState::Ample)
    };
    let mut brokers = image.brokers().map(|broker| broker.id).chain(image.removed());
    goals.balance
        || brokers.any(|node| loses_replicas(node) && image.replica_count(node) > 0)
        || image.moves().next().is_some()
        || image.under_replicated().next().is_some()
        || placements(image).any(|placement| repair::missing_replicas(image, placement) > 0)
        || (goals.protect && racks::narrow_groups(image).next().is_some())
}
