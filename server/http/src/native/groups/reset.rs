//! `POST /v1/groups/{group}/reset`: resetting the offsets of a group that has no members.

use super::offsets::{check_no_members, visible_partitions};
use crate::auth::RequestPrincipal;
use crate::derives::ToSchema;
use crate::extract::GroupPath;
use crate::extract::document::JsonBody;
use crate::native::guard::{GuardParams, Guarded};
use crate::native::held_back::HeldBack;
use crate::native::time::Time;
use crate::records::{check_selection_size, topic_partition, topic_partitions};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use protocol::api::{PlaceView, ResetRow};
use protocol::{InvalidValue, TopicName};
use serde::{Deserialize, Serialize};
use server_admin::{GuardedChange, NewStarts};
use server_broker::{ResetOffsets, ResetTo};
use server_core::error::{Error, ErrorKind};
use server_core::security::Operation;
use std::time::Duration;

/// A request to reset a group's offsets.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Reset {
    /// The target of the reset.
    to: Target,
    /// Reset all partitions of these topics.
    #[serde(default)]
    topics: Vec<String>,
    /// Reset these partitions. Without this field and without a topic, the reset covers all
    /// partitions of the topics in which the group has committed and that the caller may describe.
    #[serde(default)]
    partitions: Option<Vec<PlaceView>>,
    /// Report the result without changing any offsets.
    #[serde(default)]
    dry_run: bool,
}

/// The target of an offset reset.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum Target {
    /// The log start offset.
    Earliest,
    /// The end of the partition.
    Latest,
    /// This offset, or the nearest valid one.
    Offset(u64),
    /// The first record at or after this time (RFC 3339, or milliseconds since the Unix epoch).
    Timestamp(Time),
    /// The first record that is at most this old (ISO 8601 duration, such as `PT1H30M`).
    Duration(String),
    /// The current offset plus this number, which may be negative. Clamped to the range of the log.
    Shift(i64),
    /// This many records before the end. Clamped to the range of the log.
    Last(u64),
    /// The `offsets` of a dry run, without `topics` or `partitions`. The reset fails with 409 if
    /// the group has committed others since, and repeating it changes nothing.
    Previewed(Vec<ResetRow>),
}

/// The result of a reset or of a dry run.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ResetDone {
    /// Whether this was a dry run that changed nothing.
    dry_run: bool,
    /// The old and new offsets, ordered by topic and partition.
    offsets: Vec<ResetRow>,
    /// The open transactions in these partitions. A reset to the end or to a time stops at them.
    #[serde(flatten)]
    held_back: HeldBack,
}

/// A validated [`Target`].
#[derive(Debug, PartialEq, Eq)]
enum Plan {
    Resolve(ResetTo),
    Previewed(Vec<ResetRow>),
}

impl Target {
    fn parse(self) -> Result<Plan, Error> {
        let invalid = |message: String| Error::new(ErrorKind::InvalidRequest, message);
        Ok(Plan::Resolve(match self {
            Self::Previewed(rows) => return Ok(Plan::Previewed(rows)),
            Self::Earliest => ResetTo::Earliest,
            Self::Latest => ResetTo::Latest,
            Self::Offset(offset) => ResetTo::Offset(offset),
            Self::Shift(records) => ResetTo::Shift(records),
            Self::Last(records) => ResetTo::Last(records),
            Self::Timestamp(time) => ResetTo::Timestamp(time.to_millis()?),
            Self::Duration(text) => {
                let duration = parse_duration(&text).ok_or_else(|| {
                    invalid(format!("duration {text:?}: not an ISO 8601 duration like PT1H30M"))
                })?;
                ResetTo::Duration(duration)
            }
        }))
    }
}

/// Parses an ISO 8601 duration such as `P1DT2H`. A day is 24 hours. Months are rejected because
/// their length varies.
fn parse_duration(text: &str) -> Option<Duration> {
    let span: jiff::Span = text.parse().ok()?;
    let days = jiff::SpanRelativeTo::days_are_24_hours();
    span.to_duration(days).ok()?.try_into().ok()
}

/// Resets a group's committed offsets; `dry_run` only reports the result.
#[openapi_macros::operation(
    post, path = "/v1/groups/{group}/reset", tag = "groups",
    params(("group" = String, Path, description = "The group; created if it does not exist"), GuardParams),
    request_body = Reset,
    responses((status = 200, description = "The old and new offset of each partition", body = ResetDone))
)]
pub(super) async fn reset(
    State(state): State<HttpState>,
    principal: RequestPrincipal,
    GroupPath(group): GroupPath,
    mut query: GuardParams,
    JsonBody(Reset { to, topics, partitions, dry_run }): JsonBody<Reset>,
) -> Result<Json<Guarded<ResetDone>>, Error> {
    let dry_run = dry_run || query.is_dry_run();
    query.dry_run = Some(dry_run);
    let (groups, deadline) = (state.broker.groups(), state.deadline(query.timeout_ms)?);
    check_selection_size(topics.len())?;
    let topics: Result<Vec<_>, InvalidValue> =
        topics.iter().map(|name| TopicName::new(name)).collect();
    let (plan, mut topics) = (to.parse()?, topics?);
    // The Rust client always sends `topics`, so only `partitions` can state an empty selection.
    let selects_all = topics.is_empty() && partitions.is_none();
    let partitions = topic_partitions(&partitions.unwrap_or_default())?;
    let offsets = match plan {
        Plan::Previewed(rows) if selects_all => rows,
        Plan::Previewed(_) => {
            let message = "previewed has its own partitions, so it excludes topics and partitions";
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        Plan::Resolve(_) if query.confirm.is_some() => {
            let message =
                "confirm applies the offsets of its dry run, so send them in to.previewed";
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
        Plan::Resolve(to) => {
            if selects_all {
                let committed = visible_partitions(&state, &principal, &group).await?;
                topics = committed.into_iter().map(|at| at.topic).collect();
                topics.dedup();
            }
            principal.check_topics(Operation::Read, &topics)?;
            principal.check_partitions(Operation::Read, &partitions)?;
            // The broker would treat an empty selection as all partitions, including hidden ones.
            if topics.is_empty() && partitions.is_empty() {
                Vec::new()
            } else {
                let group = group.clone();
                let reset = ResetOffsets { group, topics, partitions, to, dry_run: true };
                groups.reset_offsets(reset, deadline).await?
            }
        }
    };
    let start = |row: &ResetRow| Ok((topic_partition(&row.topic, row.partition)?, row.to));
    let starts = offsets.iter().map(start).collect::<Result<NewStarts, Error>>()?;
    principal.check_partitions(Operation::Read, starts.keys())?;
    if !dry_run && !offsets.is_empty() {
        check_no_members(
            groups.members_with_hosts(&group).await.map_or(0, |members| members.len()),
        )?;
    }
    let change = GuardedChange::MoveOffsets(group.clone(), starts);
    let report = query.check(&state, &principal, &[change]).await?;
    if !dry_run {
        groups.apply_reset(&group, &offsets, deadline).await?;
    }
    let partitions = offsets.iter().map(|row| (row.topic.as_str(), row.partition)).collect();
    let held_back = HeldBack::of_partitions(&state, &principal, partitions).await;
    Ok(report.with(ResetDone { dry_run, offsets, held_back }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_as_iso_8601() {
        for (text, seconds) in [("PT1H", 3600), ("P1DT1S", 86_401), ("PT1.5S", 1), ("PT0S", 0)] {
            assert_eq!(
                parse_duration(text).map(|parsed| parsed.as_secs()),
                Some(seconds),
                "{text}"
            );
        }
        for invalid in ["", "an hour", "P1M", "-PT1H", "3600"] {
            assert_eq!(parse_duration(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn every_offset_reset_target_is_parsed() {
        let parse = |text: &str| serde_json::from_str::<Target>(text).unwrap().parse();
        let cases = [
            ("\"earliest\"", ResetTo::Earliest),
            ("\"latest\"", ResetTo::Latest),
            ("{\"offset\":7}", ResetTo::Offset(7)),
            ("{\"shift\":-10}", ResetTo::Shift(-10)),
            ("{\"last\":10}", ResetTo::Last(10)),
            ("{\"timestamp\":1790000000000}", ResetTo::Timestamp(1_790_000_000_000)),
            ("{\"timestamp\":\"1970-01-01T00:00:01Z\"}", ResetTo::Timestamp(1000)),
            ("{\"duration\":\"PT1M\"}", ResetTo::Duration(Duration::from_mins(1))),
        ];
        for (text, expected) in cases {
            assert_eq!(parse(text).unwrap(), Plan::Resolve(expected), "{text}");
        }
        for invalid in ["{\"timestamp\":\"noon\"}", "{\"timestamp\":17}", "{\"duration\":\"P1M\"}"]
        {
            assert_eq!(parse(invalid).unwrap_err().kind, ErrorKind::InvalidRequest, "{invalid}");
        }
    }
}
