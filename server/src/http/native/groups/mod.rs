//! Consumer groups of the native dialect, `/v1/groups`: a member is a resource, and every node serves it.
//!
//! ```text
//!   group      list, describe, delete, lag
//!   reset      where a group at rest goes on
//!   offsets    what is committed, by a member or by nobody in particular
//!   join       a member comes            member    it lives, wants something else, goes
//!   records    a member's next records   position  where it reads
//!   stream     a connection that is a member while it lives: membership, reader
//! ```

mod group;
mod join;
mod member;
mod membership;
mod offsets;
mod position;
mod reader;
mod records;
mod reset;
mod stream;

use crate::http::boxed::routes;
use crate::http::state::HttpState;
use utoipa_axum::router::OpenApiRouter;

/// All its routes.
pub(super) fn routes() -> OpenApiRouter<HttpState> {
    OpenApiRouter::new()
        .routes(routes!(group::list))
        .routes(routes!(group::describe, group::delete))
        .routes(routes!(group::lag))
        .routes(routes!(group::lag_history))
        .routes(routes!(reset::reset))
        .routes(routes!(offsets::committed, offsets::commit, offsets::delete))
        .routes(routes!(stream::stream))
        .routes(routes!(join::join))
        .routes(routes!(member::describe, member::subscribe, member::leave))
        .routes(routes!(member::heartbeat))
        .routes(routes!(records::poll))
        .routes(routes!(offsets::commit_as_member))
        .routes(routes!(position::list, position::seek))
}
