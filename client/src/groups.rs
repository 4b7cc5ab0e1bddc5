//! Low-level calls for consumer group membership and offset commits.

use super::{Call, CallKind, Client, Error};
use protocol::TopicPartition;
use protocol::path::segment;
use reqwest::Method;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

/// The maximum number of partitions per request, which is limited because they are listed in the
/// URL.
const PARTITIONS_PER_REQUEST_MAX: usize = 20;

/// The settings with which a member joins a group. The member fetches its records itself.
#[derive(Debug, Clone, Default, Serialize)]
pub struct NewMember {
    /// The topics that the member subscribes to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topics: Option<BTreeSet<String>>,
    /// A pattern to subscribe to instead of `topics`. It must match the entire topic name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub topic_pattern: Option<String>,
    /// A pattern that excludes topics from `topic_pattern`. It must match the entire topic name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exclude_pattern: Option<String>,
    /// Where the group starts in partitions without a committed offset: `earliest`, `latest` or
    /// `none`. The start offset is stored when the member joins. If this is unset, the member must
    /// choose the offset itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auto_offset_reset: Option<String>,
    /// The assignor that this member votes for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub assignor: Option<String>,
    /// How long the group waits for a heartbeat before it expels the member, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub session_timeout_ms: Option<u64>,
    /// How long the member may take to release revoked partitions, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebalance_timeout_ms: Option<u64>,
    /// The instance ID for static membership, which stays the same across restarts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub instance_id: Option<String>,
    /// The client ID, which identifies the member in descriptions of the group.
    pub client_id: String,
}

/// The partition assignment of a group member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct MemberAssignment {
    /// The group's latest generation.
    pub generation: u32,
    /// The partitions that the member may read.
    pub assigned: BTreeSet<TopicPartition>,
    /// The partitions that the member must stop reading.
    pub revoke: BTreeSet<TopicPartition>,
    /// The partitions that the member will receive once other members release them.
    pub awaited: BTreeSet<TopicPartition>,
}

/// The response to a successful join.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Joined {
    /// The ID that the group assigned to the member.
    pub member_id: String,
    /// The interval at which the member should send heartbeats, in milliseconds.
    pub heartbeat_interval_ms: u64,
    /// The member's initial assignment.
    #[serde(flatten)]
    pub share: MemberAssignment,
}

/// A heartbeat request from a group member.
#[derive(Debug, Clone, Copy)]
pub struct Heartbeat<'a> {
    /// The group that the member is in.
    pub group: &'a str,
    /// The member that sends the heartbeat.
    pub member: &'a str,
    /// The generation that the member acknowledges, if any.
    pub generation: Option<u32>,
    /// How long the broker may delay its response while the assignment is unchanged.
    pub wait: Duration,
}

/// An offset to commit for one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Commit {
    /// The partition that the offset belongs to.
    #[serde(flatten)]
    pub at: TopicPartition,
    /// The next offset to read.
    pub offset: u64,
    /// Application-defined metadata to store with the offset.
    pub metadata: String,
}

/// A commit, with the id of the topic that was read if that is known.
#[derive(Debug, Serialize)]
pub(crate) struct BoundCommit {
    #[serde(flatten)]
    pub(crate) commit: Commit,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) topic_id: Option<Uuid>,
}

impl From<Commit> for BoundCommit {
    fn from(commit: Commit) -> Self {
        Self { commit, topic_id: None }
    }
}

/// A group's committed offset for one partition.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Committed {
    /// The partition that the offset belongs to.
    #[serde(flatten)]
    pub at: TopicPartition,
    /// The next offset to read; `None` if nothing was committed.
    pub offset: Option<u64>,
    /// The metadata that was stored with the offset.
    #[serde(default)]
    pub metadata: String,
}

/// The member for which offsets are committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committer {
    /// The id of the member that commits.
    pub member: String,
    /// The generation that the member has acknowledged.
    pub generation: Option<u32>,
}

impl Commit {
    /// Creates a commit without metadata. `offset` is the next offset to read.
    pub fn new(partition: TopicPartition, offset: u64) -> Self {
        Self { at: partition, offset, metadata: String::new() }
    }
}

fn group_path(group: &str, suffix: &str) -> String {
    format!("/v1/groups/{}{suffix}", segment(group))
}

fn member_path(group: &str, member: &str, suffix: &str) -> String {
    group_path(group, &format!("/members/{}{suffix}", segment(member)))
}

impl Client {
    /// Joins a group.
    pub async fn join_group(&self, group: &str, member: &NewMember) -> Result<Joined, Error> {
        #[derive(Serialize)]
        struct JoinRequest<'a> {
            delivery: &'static str,
            #[serde(flatten)]
            member: &'a NewMember,
        }
        let request = JoinRequest { delivery: "client", member };
        // A retry is harmless: a member orphaned by a lost response expires after its session
        // timeout.
        let call =
            Call::new(Method::POST, group_path(group, "/members")).repeatable().forward_timeout();
        self.call(&call.json(&request)).await?.json()
    }

    /// Sends a heartbeat and returns the member's current assignment. Fails if no response arrives
    /// within `timeout`.
    pub async fn heartbeat(
        &self,
        heartbeat: Heartbeat<'_>,
        timeout: Duration,
    ) -> Result<MemberAssignment, Error> {
        #[derive(Serialize)]
        struct HeartbeatRequest {
            #[serde(skip_serializing_if = "Option::is_none")]
            generation: Option<u32>,
            wait_ms: u128,
        }
        let Heartbeat { group, member, generation, wait } = heartbeat;
        let request = HeartbeatRequest { generation, wait_ms: wait.as_millis() };
        let call = Call::new(Method::POST, member_path(group, member, "/heartbeat")).repeatable();
        let kind = if wait.is_zero() { CallKind::Request } else { CallKind::LongPoll };
        self.call_within(&call.json(&request).with_kind(kind), timeout).await?.json()
    }

    /// Leaves a group.
    pub async fn leave_group(&self, group: &str, member: &str) -> Result<(), Error> {
        let call = Call::new(Method::DELETE, member_path(group, member, "")).repeatable();
        self.call(&call).await.map(drop)
    }

    /// Commits offsets atomically. Only the member that owns a partition can commit its offset
    /// while it is assigned.
    pub async fn commit(
        &self,
        group: &str,
        committer: Option<&Committer>,
        offsets: &[Commit],
    ) -> Result<(), Error> {
        let offsets: Vec<_> = offsets.iter().cloned().map(BoundCommit::from).collect();
        self.commit_bound(group, committer, &offsets).await
    }

    pub(crate) async fn commit_bound(
        &self,
        group: &str,
        committer: Option<&Committer>,
        offsets: &[BoundCommit],
    ) -> Result<(), Error> {
        #[derive(Serialize)]
        struct CommitRequest<'a> {
            offsets: &'a [BoundCommit],
            #[serde(skip_serializing_if = "Option::is_none")]
            member_id: Option<&'a str>,
            #[serde(skip_serializing_if = "Option::is_none")]
            generation: Option<u32>,
        }
        let body = CommitRequest {
            offsets,
            member_id: committer.map(|committer| committer.member.as_str()),
            generation: committer.and_then(|committer| committer.generation),
        };
        let call =
            Call::new(Method::PUT, group_path(group, "/offsets")).repeatable().forward_timeout();
        self.call(&call.json(&body)).await.map(drop)
    }

    /// Returns a group's committed offsets for these partitions.
    pub async fn committed(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Committed>, Error> {
        #[derive(Deserialize)]
        struct OffsetsResponse {
            offsets: Vec<Committed>,
        }
        let mut committed = Vec::with_capacity(partitions.len());
        for chunk in partitions.chunks(PARTITIONS_PER_REQUEST_MAX) {
            let query: Vec<String> =
                chunk.iter().map(|it| format!("{}:{}", it.topic, it.partition)).collect();
            let query = format!("/offsets?partitions={}", query.join(","));
            let OffsetsResponse { offsets } =
                self.call(&Call::get(group_path(group, &query))).await?.json()?;
            committed.extend(offsets);
        }
        Ok(committed)
    }
}
