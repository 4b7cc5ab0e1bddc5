//! Consumer groups in the native API, under `/v1/groups`. Each member is an HTTP resource that
//! every node can serve.
//!
//! ```text
//!   group      list, describe, delete, lag
//!   members    list the members with their hosts
//!   reset      reset the offsets of a group without members
//!   offsets    committed offsets, with or without a member
//!   join       join a group              member    heartbeat, change subscription, leave
//!   records    poll for records          position  get positions, seek
//!   stream     a connection that acts as a member while it is open: membership, reader, resume
//! ```

mod group;
mod join;
mod member;
mod members;
mod membership;
mod offsets;
mod position;
mod reader;
mod records;
mod reset;
mod resume;
mod stream;

use crate::boxed::routes;
use crate::state::HttpState;
use utoipa_axum::router::OpenApiRouter;

pub(super) use offsets::{CommitIn, validate_offsets};

/// Returns the consumer group routes.
pub(super) fn routes() -> OpenApiRouter<HttpState> {
    OpenApiRouter::new()
        .routes(routes!(group::list))
        .routes(routes!(group::describe, group::delete))
        .routes(routes!(group::lag))
        .routes(routes!(group::lag_history))
        .routes(routes!(reset::reset))
        .routes(routes!(offsets::committed, offsets::commit, offsets::delete))
        .routes(routes!(stream::stream))
        .routes(routes!(members::list_members, join::join))
        .routes(routes!(member::describe, member::subscribe, member::leave))
        .routes(routes!(member::heartbeat))
        .routes(routes!(records::poll))
        .routes(routes!(offsets::commit_as_member))
        .routes(routes!(position::list, position::seek))
}
