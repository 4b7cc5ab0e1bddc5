//! `GET` and `POST /v1/groups/{group}/members/{member}/positions`: reading and changing a member's
//! positions.

use crate::auth::RequestPrincipal;
use crate::codec::offset;
use crate::derives::ToSchema;
use crate::extract::MemberPath;
use crate::extract::document::JsonBody;
use crate::records::{Incarnation, check_selection_size, topic_partition};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde::{Deserialize, Serialize};
use server_broker::{FetchFrom, SeekTo};
use server_core::error::{Error, ErrorKind};
use server_core::security::{Operation, ResourceKind};
use uuid::Uuid;

/// The offsets that a member reads next.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Positions {
    /// The position in each assigned partition.
    positions: Vec<Position>,
}

/// A member's position in one partition.
#[derive(Debug, Serialize, ToSchema)]
struct Position {
    /// The topic that the partition belongs to.
    topic: String,
    /// The number of the partition within its topic.
    partition: u32,
    /// The next offset to read; null if the member has not started reading and no offset is
    /// committed.
    offset: Option<u64>,
}

/// A request to change a member's positions.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Seek {
    /// The new positions, in partitions assigned to the member.
    #[schema(min_items = 1, max_items = 4000)]
    positions: Vec<SeekIn>,
}

/// The new position in one partition.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct SeekIn {
    /// The topic to seek in.
    topic: String,
    /// The number of the partition within its topic.
    partition: u32,
    /// An offset, `earliest`, `latest`, `@RFC3339` or `@milliseconds`.
    offset: Place,
    /// The id of the topic that the offset came from. The request fails with 404 if the topic was
    /// recreated since.
    #[serde(default)]
    #[schema(value_type = Option<String>, format = "uuid")]
    topic_id: Option<Uuid>,
}

/// A position in a log, given as an offset or as text.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
enum Place {
    /// The record at this offset.
    Offset(u64),
    /// `earliest`, `latest`, `@RFC3339` or `@milliseconds`.
    Word(String),
}

impl Place {
    fn parse(&self) -> Result<SeekTo, Error> {
        let text = match self {
            Self::Offset(offset) => return Ok(SeekTo::Offset(*offset)),
            Self::Word(text) => text,
        };
        match offset::parse(text)? {
            FetchFrom::Offset(offset) => Ok(SeekTo::Offset(offset)),
            FetchFrom::Earliest => Ok(SeekTo::Beginning),
            FetchFrom::Latest => Ok(SeekTo::End),
            FetchFrom::Timestamp(ms) => Ok(SeekTo::Timestamp(ms)),
            FetchFrom::Last(_) => {
                let message = format!("offset {text:?}: a position cannot be relative to the end");
                Err(Error::new(ErrorKind::InvalidRequest, message))
            }
        }
    }
}

/// Returns a member's position in each assigned partition.
#[openapi_macros::operation(
    get, path = "/v1/groups/{group}/members/{member}/positions", tag = "groups",
    params(
        ("group" = String, Path, description = "The group"),
        ("member" = String, Path, description = "The member"),
    ),
    responses((status = 200, description = "The member's positions", body = Positions))
)]
pub(super) async fn list(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    MemberPath(group, member): MemberPath,
) -> Result<Json<Positions>, Error> {
    let mut positions = state.broker.groups().positions(&group, &member).await?;
    positions
        .retain(|(partition, _)| principal.sees(ResourceKind::Topic, partition.topic.as_str()));
    let positions = positions.into_iter().map(|(partition, offset)| Position {
        topic: partition.topic.to_string(),
        partition: partition.partition.0,
        offset,
    });
    Ok(Json(Positions { positions: positions.collect() }))
}

/// Seeks a member to new positions.
#[openapi_macros::operation(
    post, path = "/v1/groups/{group}/members/{member}/positions", tag = "groups",
    params(
        ("group" = String, Path, description = "The group"),
        ("member" = String, Path, description = "The member"),
    ),
    request_body = Seek,
    responses((status = 204, description = "The member's next records start at the new positions"))
)]
pub(super) async fn seek(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    MemberPath(group, member): MemberPath,
    JsonBody(Seek { positions }): JsonBody<Seek>,
) -> Result<StatusCode, Error> {
    check_selection_size(positions.len())?;
    let targets: Result<Vec<_>, Error> = positions
        .iter()
        .map(|position| {
            Ok((topic_partition(&position.topic, position.partition)?, position.offset.parse()?))
        })
        .collect();
    let targets = targets?;
    principal.check_partitions(Operation::Read, targets.iter().map(|(partition, _)| partition))?;
    for ((at, _), position) in targets.iter().zip(&positions) {
        Incarnation::check(&state, &at.topic, position.topic_id)?;
    }
    state.broker.groups().seek(&group, &member, targets).await?;
    Ok(StatusCode::NO_CONTENT)
}
