//! `POST /v1/groups/{group}/reset`: where a group that has no members goes on.

use super::offsets::visible_partitions;
use crate::broker::{ResetOffsets, ResetTo};
use crate::error::{Error, ErrorKind};
use crate::http::document::Document;
use crate::http::extract::{AtGroup, QueryParams};
use crate::http::native::topic::TimeParams;
use crate::http::records::{few, places};
use crate::http::state::HttpState;
use crate::http::who::Who;
use crate::security::Operation;
use axum::Json;
use axum::extract::State;
use protocol::api::{PlaceView, ResetRow};
use protocol::{InvalidValue, TopicName, timestamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;
use utoipa::ToSchema;

/// Where a group is to go on.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Reset {
    /// The offsets that the group gets.
    to: Target,
    /// In these topics, whole.
    #[serde(default)]
    topics: Vec<String>,
    /// In these partitions. Without topics and partitions: all committed offsets of topics that the caller may describe.
    #[serde(default)]
    partitions: Vec<PlaceView>,
    /// Only tell what it would do.
    #[serde(default)]
    dry_run: bool,
}

/// Where offsets are put.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Target {
    /// To the log start.
    Earliest,
    /// To the end.
    Latest,
    /// To this offset, or the nearest there is.
    Offset(u64),
    /// To the first record of this time (RFC 3339, or milliseconds since 1970) or later.
    Timestamp(Time),
    /// To the first record of so long ago or later (ISO 8601, `PT1H30M`).
    Duration(String),
    /// So many records on; back, if it is negative. Not beyond what there is.
    Shift(i64),
    /// So many records before the end. Not beyond what there is.
    Last(u64),
}

/// A time as a number or as text.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
enum Time {
    /// Milliseconds since 1970.
    Ms(i64),
    /// A time as in RFC 3339.
    Text(String),
}

/// What a reset does, or would do.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ResetDone {
    /// Whether it was only told.
    dry_run: bool,
    /// By topic and partition.
    offsets: Vec<ResetRow>,
}

impl Target {
    fn read(self) -> Result<ResetTo, Error> {
        let refuse = |message: String| Error::new(ErrorKind::InvalidRequest, message);
        Ok(match self {
            Self::Earliest => ResetTo::Earliest,
            Self::Latest => ResetTo::Latest,
            Self::Offset(offset) => ResetTo::Offset(offset),
            Self::Shift(records) => ResetTo::Shift(records),
            Self::Last(records) => ResetTo::Last(records),
            Self::Timestamp(Time::Ms(ms)) => ResetTo::Timestamp(ms),
            Self::Timestamp(Time::Text(text)) => {
                let ms = timestamp::parse(&text)
                    .map_err(|why| refuse(format!("timestamp {text:?}: {why}")))?;
                ResetTo::Timestamp(ms)
            }
            Self::Duration(text) => {
                let duration = duration(&text).ok_or_else(|| {
                    refuse(format!("duration {text:?}: not an ISO 8601 duration like PT1H30M"))
                })?;
                ResetTo::Duration(duration)
            }
        })
    }
}

/// `P1DT2H`: days have 24 hours, and months none that would be known.
fn duration(text: &str) -> Option<Duration> {
    let span: jiff::Span = text.parse().ok()?;
    let days = jiff::SpanRelativeTo::days_are_24_hours();
    span.to_duration(days).ok()?.try_into().ok()
}

/// Puts the committed offsets of a group elsewhere; `dry_run` tells what that would do.
#[utoipa::path(
    post, path = "/v1/groups/{group}/reset", tag = "groups",
    params(("group" = String, Path, description = "The group; made if there is none"), TimeParams),
    request_body = Reset,
    responses((status = 200, description = "From where to where", body = ResetDone))
)]
pub(super) async fn reset(
    State(state): State<HttpState>,
    who: Who,
    AtGroup(group): AtGroup,
    QueryParams(asks): QueryParams<TimeParams>,
    Document(Reset { to, topics, partitions, dry_run }): Document<Reset>,
) -> Result<Json<ResetDone>, Error> {
    few(topics.len())?;
    let topics: Result<Vec<_>, InvalidValue> =
        topics.iter().map(|name| TopicName::new(name)).collect();
    let (to, topics, mut partitions) = (to.read()?, topics?, places(&partitions)?);
    if topics.is_empty() && partitions.is_empty() {
        partitions = visible_partitions(&state, &who, &group).await?;
        // The broker would take an empty selection for all partitions, including the hidden ones.
        if partitions.is_empty() {
            return Ok(Json(ResetDone { dry_run, offsets: Vec::new() }));
        }
    }
    who.check_topics(Operation::Read, &topics)?;
    who.check_partitions(Operation::Read, &partitions)?;
    let reset = ResetOffsets { group, topics, partitions, to, dry_run };
    let offsets =
        state.broker.groups().reset_offsets(reset, state.deadline(asks.timeout_ms)?).await?;
    Ok(Json(ResetDone { dry_run, offsets }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_those_of_iso_8601() {
        for (text, seconds) in [("PT1H", 3600), ("P1DT1S", 86_401), ("PT1.5S", 1), ("PT0S", 0)] {
            assert_eq!(duration(text).map(|each| each.as_secs()), Some(seconds), "{text}");
        }
        for wrong in ["", "an hour", "P1M", "-PT1H", "3600"] {
            assert_eq!(duration(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn every_target_is_read() {
        let read = |text: &str| serde_json::from_str::<Target>(text).unwrap().read();
        let rows = [
            ("\"earliest\"", ResetTo::Earliest),
            ("\"latest\"", ResetTo::Latest),
            ("{\"offset\":7}", ResetTo::Offset(7)),
            ("{\"shift\":-10}", ResetTo::Shift(-10)),
            ("{\"last\":10}", ResetTo::Last(10)),
            ("{\"timestamp\":17}", ResetTo::Timestamp(17)),
            ("{\"timestamp\":\"1970-01-01T00:00:01Z\"}", ResetTo::Timestamp(1000)),
            ("{\"duration\":\"PT1M\"}", ResetTo::Duration(Duration::from_mins(1))),
        ];
        for (text, expected) in rows {
            assert_eq!(read(text).unwrap(), expected, "{text}");
        }
        for wrong in ["{\"timestamp\":\"noon\"}", "{\"duration\":\"P1M\"}"] {
            assert_eq!(read(wrong).unwrap_err().kind, ErrorKind::InvalidRequest, "{wrong}");
        }
    }
}
