//! REST Proxy v2 consumers, under `/consumers/{group}/instances/{instance}`. An instance is a group
//! member whose records the cluster fetches, so any node can serve it and it outlives the node that
//! created it.
//!
//! | other REST proxies | Ottla |
//! |---|---|
//! | an instance lives in one proxy | any node serves it; `base_uri` is based on the URL that the client used |
//! | a poll waits its full timeout for `fetch.min.bytes` (-1: as many as possible) | a poll returns with the first record |
//! | records in the wrong format fail the poll | invalid JSON is returned as a string |
//! | a commit gives the last processed offset, which reads back one higher | the same |
//! | Redpanda commits `{"partitions": […]}` with the next offset to read, and responds with 204 | the same |

mod assignment;
mod instance;
mod offsets;
mod position;
mod records;
mod subscription;

use super::respond;
use crate::extract::NamedPathParams;
use crate::routes::{Routes, routes};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use server_core::coordinator::{GroupName, MemberId};
use server_core::error::{Error, ErrorKind};

/// Returns the consumer instance routes.
pub(super) fn routes() -> Routes {
    Routes::default()
        .merge(routes!(instance::create))
        .merge(routes!(instance::delete))
        .merge(routes!(subscription::show, subscription::subscribe, subscription::unsubscribe))
        .merge(routes!(assignment::show, assignment::assign))
        .merge(routes!(position::seek))
        .merge(routes!(position::to_beginning))
        .merge(routes!(position::to_end))
        .merge(routes!(records::poll))
        .merge(routes!(offsets::committed, offsets::commit))
}

/// The consumer instance in the request path.
pub(super) struct InstancePath {
    /// The group that the consumer is in.
    pub(super) group: GroupName,
    /// The group member that represents the instance.
    pub(super) member: MemberId,
}

impl<S: Send + Sync> FromRequestParts<S> for InstancePath {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Error> {
        let path = NamedPathParams::from_request_parts(parts, state).await?;
        let member = MemberId::new(path.get("instance")?)?;
        Ok(Self { group: path.group()?, member })
    }
}

/// Maps a broker error to REST Proxy v2, which reports an unknown group, an unknown member and a
/// fenced member alike as not found.
fn v2_error(error: Error) -> Error {
    let not_found = [ErrorKind::UnknownGroup, ErrorKind::UnknownMember, ErrorKind::FencedInstance];
    if not_found.contains(&error.kind) {
        let message = format!("Consumer instance not found. ({})", error.message);
        Error::new(ErrorKind::UnknownMember, message)
    } else if error.kind == ErrorKind::NotOwner {
        Error::new(ErrorKind::IllegalState, error.message)
    } else {
        error
    }
}
