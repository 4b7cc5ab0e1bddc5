//! Administrative calls for consumer groups: list, describe, reset, delete.

use super::{Call, Client, Error};
use protocol::api::{GroupSummary, GroupView, ResetRow};
use protocol::path::segment;
use reqwest::Method;
use serde::{Deserialize, Serialize};

/// The target of an offset reset, in the format of `/v1/groups/{group}/reset`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ResetTo {
    /// The log start offset.
    Earliest,
    /// The end of the partition.
    Latest,
    /// This offset, clamped to the range of available offsets.
    Offset(u64),
    /// The first record at or after this time, in milliseconds since the Unix epoch.
    #[serde(serialize_with = "serialize_time")]
    Timestamp(i64),
    /// The committed offset, moved forward by this many records, or backward if the number is
    /// negative.
    Shift(i64),
    /// This many records before the end of the partition.
    Last(u64),
}

/// The broker refuses a number that is implausible as milliseconds, but not its date.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn serialize_time<S: serde::Serializer>(ms: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&protocol::timestamp::to_text(*ms))
}

/// A request to reset a group's offsets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Reset {
    /// The position to reset the offsets to.
    pub to: ResetTo,
    /// The topics to reset. If empty, the reset applies wherever the group has committed offsets.
    pub topics: Vec<String>,
    /// Whether to compute the new offsets without committing them.
    pub dry_run: bool,
}

#[derive(Deserialize)]
struct ResetResponse {
    offsets: Vec<ResetRow>,
}

fn group_path(group: &str, suffix: &str) -> String {
    format!("/v1/groups/{}{suffix}", segment(group))
}

impl Client {
    /// Lists all consumer groups.
    pub async fn groups(&self) -> Result<Vec<GroupSummary>, Error> {
        #[derive(Deserialize)]
        struct GroupsResponse {
            groups: Vec<GroupSummary>,
        }
        let GroupsResponse { groups } = self.call(&Call::get("/v1/groups")).await?.json()?;
        Ok(groups)
    }

    /// Returns the full description of a consumer group.
    pub async fn describe_group(&self, group: &str) -> Result<GroupView, Error> {
        self.call(&Call::get(group_path(group, ""))).await?.json()
    }

    /// Resets a group's offsets. For a dry run, only returns the offsets that would be committed.
    pub async fn reset_group(&self, group: &str, reset: &Reset) -> Result<Vec<ResetRow>, Error> {
        let call = Call::new(Method::POST, group_path(group, "/reset")).json(reset);
        let ResetResponse { offsets } = self.call_guarded(call).await?.json()?;
        Ok(offsets)
    }

    /// Commits exactly the offsets that a dry run has returned. Fails with status 409 if the group
    /// has committed others since.
    pub async fn apply_reset(&self, group: &str, previewed: &[ResetRow]) -> Result<(), Error> {
        let body = serde_json::json!({ "to": { "previewed": previewed } });
        let call = Call::new(Method::POST, group_path(group, "/reset")).json(&body);
        self.call_guarded(call.repeatable()).await.map(drop)
    }

    /// Deletes a group that has no members.
    pub async fn delete_group(&self, group: &str) -> Result<(), Error> {
        self.call_guarded(Call::new(Method::DELETE, group_path(group, ""))).await.map(drop)
    }
}
