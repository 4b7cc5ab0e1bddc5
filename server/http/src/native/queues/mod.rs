//! Work queues, under `/v1/queues`.
//!
//! ```text
//!   queue       lists, describes and deletes queues
//!   definition  creates and changes them
//!   receive     locks records for a worker
//!   page        renders those records within the response budget
//!   settle      acknowledges, releases, rejects and extends deliveries
//!   replay      redrives dead records, and resets a queue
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

use crate::boxed::routes;
use crate::state::HttpState;
use utoipa_axum::router::OpenApiRouter;

/// Returns the routes of queues.
pub(super) fn routes() -> OpenApiRouter<HttpState> {
    OpenApiRouter::new()
        .routes(routes!(queue::list))
        .routes(routes!(queue::describe, definition::declare, definition::alter, queue::delete))
        .routes(routes!(receive::receive))
        .routes(routes!(settle::acknowledge))
        .routes(routes!(settle::release))
        .routes(routes!(settle::reject))
        .routes(routes!(settle::extend))
        .routes(routes!(replay::redrive))
        .routes(routes!(replay::reset))
        .routes(routes!(dead::list))
        .routes(routes!(scheduled::list))
        .routes(routes!(scheduled::cancel))
        .routes(routes!(scheduled::run))
        .routes(routes!(at_risk::count))
        .routes(routes!(progress::status))
        .routes(routes!(progress::export, progress::import))
}
