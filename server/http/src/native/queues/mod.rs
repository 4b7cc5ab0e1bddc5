//! Work queues, under `/v1/queues`.
//!
//! ```text
//!   queue       lists, describes and deletes queues
//!   definition  creates and changes them
//!   receive     locks records for a worker
//!   page        renders those records within the response budget
//!   settle      acknowledges, releases, rejects and extends deliveries
//!   replay      redrives and discards dead records, and resets a queue
//!   dead        lists dead records
//!   scheduled   lists and cancels scheduled jobs, and runs them early
//!   at_risk     counts those that a change would remove
//!   progress    exports and imports the progress, for backups and mirrors
//! ```

mod at_risk;
mod dead;
mod definition;
mod page;
mod progress;
mod queue;
mod receive;
mod replay;
mod scheduled;
mod settle;

use crate::routes::{Routes, routes};

/// Returns the routes of queues.
pub(super) fn routes() -> Routes {
    Routes::default()
        .merge(routes!(queue::list))
        .merge(routes!(queue::describe, definition::declare, definition::alter, queue::delete))
        .merge(routes!(receive::receive))
        .merge(routes!(settle::acknowledge))
        .merge(routes!(settle::release))
        .merge(routes!(settle::reject))
        .merge(routes!(settle::extend))
        .merge(routes!(replay::redrive))
        .merge(routes!(replay::discard))
        .merge(routes!(replay::reset))
        .merge(routes!(dead::list))
        .merge(routes!(scheduled::list))
        .merge(routes!(scheduled::cancel))
        .merge(routes!(scheduled::run))
        .merge(routes!(at_risk::count))
        .merge(routes!(progress::status))
        .merge(routes!(progress::export, progress::import))
}
