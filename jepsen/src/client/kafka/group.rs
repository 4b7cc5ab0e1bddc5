//! Members of classic consumer groups. Each member discovers the coordinator, and the group leader
//! computes the assignment.
//!
//! ```text
//!   FindCoordinator ─► JoinGroup ─► JoinGroup with the assigned member ID ─► SyncGroup ─► Heartbeat, OffsetCommit …
//!                          ▲                                                     │
//!                          └──────────────── the group rebalances ───────────────┘
//! ```
//!
//! A node that is not the coordinator rejects the request without effect, so the client immediately
//! rediscovers the coordinator and resends the request.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::kafka::consumer::{assigned_partitions, encode_assignment, encode_subscription};
use protocol::kafka::{
    ErrorCode, Request, find_coordinator, heartbeat, join_group, leave_group, metadata,
    offset_commit, offset_fetch, share_group_heartbeat, sync_group,
};

use super::super::{Failure, MemberAssignment};
use super::{ATTEMPTS_MAX, KafkaClient, error_name, into_definite, partition_index};
use crate::history::Key;
use crate::timeouts::scaled_by_load;

/// The last `FindCoordinator` version that queries a single group.
const FIND_COORDINATOR_VERSION: i16 = 3;
/// The last Metadata version that identifies topics only by name.
const METADATA_VERSION: i16 = 9;

/// The group's protocol type.
const PROTOCOL_TYPE: &str = "consumer";
/// The name of the partition assignor.
const RANGE_ASSIGNOR: &str = "range";
/// The rebalance timeout: how long the group waits for a member to rejoin. Members send heartbeats
/// more often than this.
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of join attempts. The first obtains a member ID, and the rest repeat until
/// the group is stable.
const JOINS_MAX: u32 = 5;

/// A request that must be sent to the group coordinator.
pub(super) trait CoordinatorRequest: Request {
    /// The API version that the client uses.
    const VERSION: i16;
    /// Returns the ID of the request's group.
    fn group(&self) -> &str;
    /// Returns the error code of a response if the whole request failed, and `NONE` otherwise.
    fn error(response: &Self::Response) -> ErrorCode;
}

macro_rules! to_coordinator {
    ($($api:ident $version:literal $error:expr;)*) => { $(
        impl CoordinatorRequest for $api::Request {
            const VERSION: i16 = $version;

            fn group(&self) -> &str {
                &self.group_id
            }

            fn error(response: &$api::Response) -> ErrorCode {
                let error: fn(&$api::Response) -> i16 = $error;
                ErrorCode(error(response))
            }
        }
    )* };
}

to_coordinator! {
    // `MEMBER_ID_REQUIRED` delivers the member ID and is not a failure.
    join_group 8 |it| if it.error_code == ErrorCode::MEMBER_ID_REQUIRED.0 { 0 } else { it.error_code };
    sync_group 5 |it| it.error_code;
    heartbeat 4 |it| it.error_code;
    share_group_heartbeat 1 |it| it.error_code;
    leave_group 5 |it| {
        it.members.iter().map(|member| member.error_code).fold(it.error_code, first_error)
    };
    offset_commit 8 |it| {
        let rows = it.topics.iter().flat_map(|topic| &topic.partitions);
        let mut errors = rows.map(|row| row.error_code);
        let first = errors.next().unwrap_or(0);
        if errors.all(|error| error == first) { first } else { 0 }
    };
    offset_fetch 7 |it| {
        let rows = it.topics.iter().flat_map(|topic| &topic.partitions);
        rows.map(|row| row.error_code).fold(it.error_code, first_error)
    };
}

fn first_error(previous: i16, next: i16) -> i16 {
    if previous == 0 { next } else { previous }
}

impl KafkaClient {
    /// Returns the cached coordinator of the client's group.
    pub(in crate::client) fn cached_coordinator(&self) -> Option<u8> {
        *self.coordinator.lock()
    }

    /// Returns the group's coordinator, querying `node` if it is not cached.
    async fn coordinator(&self, node: u8, group: &str) -> Result<u8, Failure> {
        if let Some(cached) = self.cached_coordinator() {
            return Ok(cached);
        }
        let request = find_coordinator::Request { key: group.to_owned(), ..Default::default() };
        let result =
            self.connections.call(node, FIND_COORDINATOR_VERSION, &request, Duration::ZERO).await;
        let found = result.map_err(into_definite)?;
        match (ErrorCode(found.error_code), u8::try_from(found.node_id)) {
            (ErrorCode::NONE, Ok(found)) => {
                *self.coordinator.lock() = Some(found);
                Ok(found)
            }
            (error, _) => Err(Failure::Fail(error_name(error))),
        }
    }

    /// Sends a request to the coordinator, which may hold it for up to `wait`. An unknown
    /// coordinator is discovered through node `first`.
    pub(super) async fn call_coordinator<R: CoordinatorRequest>(
        &self,
        first: u8,
        request: &R,
        wait: Duration,
    ) -> Result<R::Response, Failure> {
        for _ in 0..ATTEMPTS_MAX {
            let node = self.coordinator(first, request.group()).await?;
            let result = self.connections.call(node, R::VERSION, request, wait).await;
            let error = result.as_ref().map(R::error);
            if error == Ok(ErrorCode::NONE) {
                return result;
            }
            if !error.as_ref().is_ok_and(|error| is_member_error(*error)) {
                *self.coordinator.lock() = None;
            }
            match error {
                Ok(ErrorCode::NOT_COORDINATOR) => {}
                Ok(error) => return Err(classify_error(error)),
                Err(_) => return result,
            }
        }
        Err(Failure::Fail(error_name(ErrorCode::NOT_COORDINATOR)))
    }

    /// Joins or rejoins a group and waits for the rebalance to complete. Returns the member ID and
    /// the assignment.
    pub(in crate::client) async fn join(
        &self,
        first: u8,
        group: &str,
        member: &str,
        session: Duration,
    ) -> Result<(String, MemberAssignment), Failure> {
        let mut id = member.to_owned();
        let rebalance = scaled_by_load(REBALANCE_TIMEOUT);
        for _ in 0..JOINS_MAX {
            let protocol = join_group::RequestProtocol {
                name: RANGE_ASSIGNOR.to_owned(),
                metadata: encode_subscription(std::slice::from_ref(&self.topic)),
            };
            let request = join_group::Request {
                group_id: group.to_owned(),
                session_timeout_ms: milliseconds(session),
                rebalance_timeout_ms: milliseconds(rebalance),
                member_id: id,
                protocol_type: PROTOCOL_TYPE.to_owned(),
                protocols: vec![protocol],
                ..Default::default()
            };
            // Another member may join just before the rebalance timeout expires and start a new
            // timeout, so allow for two.
            let joined = self.call_coordinator(first, &request, rebalance * 2).await?;
            id = joined.member_id.clone();
            if joined.error_code == ErrorCode::MEMBER_ID_REQUIRED.0 {
                continue;
            }
            let generation = u64::try_from(joined.generation_id).unwrap_or(0);
            let request = sync_group::Request {
                group_id: group.to_owned(),
                generation_id: joined.generation_id,
                member_id: id.clone(),
                protocol_type: Some(PROTOCOL_TYPE.to_owned()),
                protocol_name: Some(RANGE_ASSIGNOR.to_owned()),
                assignments: self.assignments(first, &joined).await?,
                ..Default::default()
            };
            match self.call_coordinator(first, &request, rebalance).await {
                Ok(synced) => {
                    let assigned = assigned_partitions(synced.assignment);
                    let assigned = assigned.map_err(|error| Failure::Info(error.to_string()))?;
                    return Ok((
                        id,
                        MemberAssignment { generation, assigned: self.keys_of(&assigned) },
                    ));
                }
                Err(Failure::JoinAnew(_)) => {}
                Err(other) => return Err(other),
            }
        }
        Err(Failure::Fail(format!("group {group} did not stabilize")))
    }

    fn keys_of(&self, assigned: &[(String, Vec<i32>)]) -> Vec<Key> {
        let ours = assigned.iter().filter(|(topic, _)| *topic == self.topic);
        let partitions = ours.flat_map(|(_, partitions)| partitions);
        partitions.filter_map(|partition| u32::try_from(*partition).ok()).map(Key).collect()
    }

    /// Computes the assignment of every member if this member is the group leader, and returns an
    /// empty list otherwise.
    async fn assignments(
        &self,
        first: u8,
        joined: &join_group::Response,
    ) -> Result<Vec<sync_group::RequestAssignment>, Failure> {
        if joined.leader != joined.member_id {
            return Ok(Vec::new());
        }
        let topic = metadata::RequestTopic { name: Some(self.topic.clone()), ..Default::default() };
        let request = metadata::Request {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let node = self.cached_coordinator().unwrap_or(first);
        let response =
            self.connections.call(node, METADATA_VERSION, &request, Duration::ZERO).await;
        let topics = response.map_err(into_definite)?.topics;
        let rows = topics.iter().flat_map(|topic| &topic.partitions);
        let mut partitions: Vec<i32> = rows.map(|row| row.partition_index).collect();
        if partitions.is_empty() {
            return Err(Failure::Fail(error_name(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)));
        }
        partitions.sort_unstable();
        let mut members: Vec<&str> =
            joined.members.iter().map(|member| member.member_id.as_str()).collect();
        members.sort_unstable();
        let per_member = members.iter().zip(ranges(&partitions, members.len()));
        let assignment = |(member, range): (&&str, &[i32])| sync_group::RequestAssignment {
            member_id: (*member).to_owned(),
            assignment: encode_assignment(&[(self.topic.clone(), range.to_vec())]),
        };
        Ok(per_member.map(assignment).collect())
    }

    /// Sends a heartbeat. Success means that the generation and the assignment are unchanged.
    pub(in crate::client) async fn heartbeat(
        &self,
        first: u8,
        group: &str,
        member: &str,
        generation: u64,
    ) -> Result<(), Failure> {
        let request = heartbeat::Request {
            group_id: group.to_owned(),
            generation_id: generation_id(generation),
            member_id: member.to_owned(),
            ..Default::default()
        };
        self.call_coordinator(first, &request, Duration::ZERO).await.map(drop)
    }

    /// Removes a member from its group.
    pub(in crate::client) async fn leave(
        &self,
        first: u8,
        group: &str,
        member: &str,
    ) -> Result<(), Failure> {
        let member =
            leave_group::MemberIdentity { member_id: member.to_owned(), ..Default::default() };
        let request = leave_group::Request {
            group_id: group.to_owned(),
            members: vec![member],
            ..Default::default()
        };
        self.call_coordinator(first, &request, Duration::ZERO).await.map(drop)
    }

    /// Commits offsets as a member, in the last generation that the member knows.
    pub(in crate::client) async fn commit(
        &self,
        first: u8,
        group: &str,
        member: &str,
        generation: u64,
        offsets: &BTreeMap<Key, u64>,
    ) -> Result<(), Failure> {
        let row = |(key, offset): (&Key, &u64)| offset_commit::RequestPartition {
            partition_index: partition_index(*key),
            committed_offset: i64::try_from(*offset).unwrap_or(i64::MAX),
            ..Default::default()
        };
        let topic = offset_commit::RequestTopic {
            name: self.topic.clone(),
            partitions: offsets.iter().map(row).collect(),
        };
        let request = offset_commit::Request {
            group_id: group.to_owned(),
            generation_id_or_member_epoch: generation_id(generation),
            member_id: member.to_owned(),
            topics: vec![topic],
            ..Default::default()
        };
        let response = self.call_coordinator(first, &request, Duration::ZERO).await?;
        let mut rows = response.topics.iter().flat_map(|topic| &topic.partitions);
        match rows.find(|row| row.error_code != 0) {
            None => Ok(()),
            // The partitions have different results, so the outcome of the commit as a whole is
            // unknown.
            Some(row) => {
                let error = error_name(ErrorCode(row.error_code));
                Err(Failure::Info(format!(
                    "the commit failed for partition {}: {error}",
                    row.partition_index
                )))
            }
        }
    }

    /// Fetches a group's committed offsets for the partitions in `keys`.
    pub(in crate::client) async fn committed(
        &self,
        first: u8,
        group: &str,
        keys: &[Key],
    ) -> Result<BTreeMap<Key, Option<u64>>, Failure> {
        let topic = offset_fetch::RequestTopic {
            name: self.topic.clone(),
            partition_indexes: keys.iter().copied().map(partition_index).collect(),
        };
        let request = offset_fetch::Request {
            group_id: group.to_owned(),
            topics: Some(vec![topic]),
            ..Default::default()
        };
        let response = self.call_coordinator(first, &request, Duration::ZERO).await;
        let rows =
            response.map_err(into_definite)?.topics.into_iter().flat_map(|topic| topic.partitions);
        let offsets = rows.filter_map(|row| {
            let key = Key(u32::try_from(row.partition_index).ok()?);
            Some((key, u64::try_from(row.committed_offset).ok()))
        });
        Ok(offsets.collect())
    }
}

/// Returns whether an error concerns the member's state, which implies that the node is the
/// coordinator.
fn is_member_error(error: ErrorCode) -> bool {
    matches!(classify_error(error), Failure::Gone(_) | Failure::JoinAnew(_))
}

/// Converts a coordinator's error code to a `Failure`.
fn classify_error(error: ErrorCode) -> Failure {
    let reason = error_name(error);
    match error {
        ErrorCode::REBALANCE_IN_PROGRESS | ErrorCode::ILLEGAL_GENERATION => {
            Failure::JoinAnew(reason)
        }
        ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_INSTANCE_ID => Failure::Gone(reason),
        // As in Kafka, `COORDINATOR_NOT_AVAILABLE` also reports a write whose outcome is unknown.
        ErrorCode::REQUEST_TIMED_OUT
        | ErrorCode::COORDINATOR_NOT_AVAILABLE
        | ErrorCode::UNKNOWN_SERVER_ERROR => Failure::Info(reason),
        _ => Failure::Fail(reason),
    }
}

/// Splits `partitions` into one range per member. The range lengths differ by at most one.
fn ranges(partitions: &[i32], members: usize) -> impl Iterator<Item = &[i32]> {
    let start = move |member: usize| member * partitions.len() / members;
    (0..members)
        .map(move |member| partitions.get(start(member)..start(member + 1)).unwrap_or_default())
}

fn generation_id(generation: u64) -> i32 {
    i32::try_from(generation).unwrap_or(i32::MAX)
}

fn milliseconds(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_assignment_is_balanced_and_assigns_each_partition_once() {
        let assign = |members| ranges(&[0, 1, 2, 3, 4], members).collect::<Vec<_>>();
        assert_eq!(assign(1), [[0, 1, 2, 3, 4]]);
        assert_eq!(assign(3), [[0].as_slice(), &[1, 2], &[3, 4]]);
        assert_eq!(assign(7).concat(), [0, 1, 2, 3, 4]);
        assert!(assign(7).iter().all(|range| range.len() <= 1));
    }

    fn commit_response(errors: &[i16]) -> offset_commit::Response {
        let row = |error: &i16| offset_commit::ResponsePartition {
            error_code: *error,
            ..Default::default()
        };
        let partitions = errors.iter().map(row).collect();
        let topic = offset_commit::ResponseTopic { partitions, ..Default::default() };
        offset_commit::Response { topics: vec![topic], ..Default::default() }
    }

    #[test]
    fn commit_fails_only_if_all_its_partitions_fail() {
        let error = |errors: &[i16]| {
            <offset_commit::Request as CoordinatorRequest>::error(&commit_response(errors))
        };
        assert_eq!(error(&[22, 22]), ErrorCode::ILLEGAL_GENERATION);
        assert_eq!(error(&[0, 22]), ErrorCode::NONE);
        assert_eq!(error(&[0, 0]), ErrorCode::NONE);
    }

    #[test]
    fn stalls_are_indeterminate_and_other_group_errors_are_definite() {
        assert!(matches!(classify_error(ErrorCode::REQUEST_TIMED_OUT), Failure::Info(_)));
        assert!(matches!(classify_error(ErrorCode::COORDINATOR_NOT_AVAILABLE), Failure::Info(_)));
        assert!(matches!(classify_error(ErrorCode::NOT_COORDINATOR), Failure::Fail(_)));
        assert!(matches!(classify_error(ErrorCode::ILLEGAL_GENERATION), Failure::JoinAnew(_)));
        assert!(matches!(classify_error(ErrorCode::UNKNOWN_MEMBER_ID), Failure::Gone(_)));
    }
}
