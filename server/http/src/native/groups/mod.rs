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

use crate::routes::{Routes, routes};

pub(super) use offsets::{CommitIn, validate_offsets};

/// Returns the consumer group routes.
pub(super) fn routes() -> Routes {
    Routes::default()
        .merge(routes!(group::list))
        .merge(routes!(group::describe, group::delete))
        .merge(routes!(group::lag))
        .merge(routes!(group::lag_history))
        .merge(routes!(reset::reset))
        .merge(routes!(offsets::committed, offsets::commit, offsets::delete))
        .merge(routes!(stream::stream))
        .merge(routes!(members::list_members, join::join))
        .merge(routes!(member::describe, member::subscribe, member::leave))
        .merge(routes!(member::heartbeat))
        .merge(routes!(records::poll))
        .merge(routes!(offsets::commit_as_member))
        .merge(routes!(position::list, position::seek))
}
