//! Members of both Kafka group protocols, driven request by request.

use crate::harness::eventually;
use crate::kafka::Connection;
use bytes::Bytes;
use protocol::kafka::consumer::encode_subscription;
use protocol::kafka::{
    ErrorCode, consumer_group_heartbeat, heartbeat, join_group, leave_group, sync_group,
};

/// A session timeout that no test reaches.
const LONG_TIMEOUT_MS: i32 = 600_000;

/// Returns whether clients retry a request that failed with this code, because the coordinator is
/// not ready.
pub(super) fn is_unavailable(code: i16) -> bool {
    [
        ErrorCode::COORDINATOR_NOT_AVAILABLE,
        ErrorCode::NOT_COORDINATOR,
        ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ]
    .contains(&ErrorCode(code))
}

pub(super) fn strings(names: &[&str]) -> Vec<String> {
    names.iter().map(ToString::to_string).collect()
}

/// A member of a classic group.
pub(super) struct ClassicMember {
    pub(super) connection: Connection,
    pub(super) request: join_group::Request,
    pub(super) generation: i32,
}

impl ClassicMember {
    /// Returns a member that offers two assignors for `topics` and has not joined yet.
    pub(super) fn new(connection: Connection, group: &str, topics: &[String]) -> Self {
        let metadata = encode_subscription(topics);
        let protocol = |name: &str| join_group::RequestProtocol {
            name: name.to_owned(),
            metadata: metadata.clone(),
        };
        let request = join_group::Request {
            group_id: group.to_owned(),
            session_timeout_ms: LONG_TIMEOUT_MS,
            rebalance_timeout_ms: LONG_TIMEOUT_MS,
            protocol_type: "consumer".to_owned(),
            protocols: vec![protocol("range"), protocol("cooperative-sticky")],
            ..Default::default()
        };
        Self { connection, request, generation: -1 }
    }

    /// Sends `JoinGroup` until the coordinator responds, and keeps the member id of the response.
    pub(super) async fn join_once(&mut self) -> join_group::Response {
        let response = eventually("the coordinator responds", async || {
            let response = self.connection.call(9, &self.request).await;
            (!is_unavailable(response.error_code)).then_some(response)
        })
        .await;
        self.request.member_id.clone_from(&response.member_id);
        self.generation = response.generation_id;
        response
    }

    /// Joins the group, first requesting a member id if one is required.
    pub(super) async fn join(&mut self) -> join_group::Response {
        let mut response = self.join_once().await;
        if response.error_code == ErrorCode::MEMBER_ID_REQUIRED.0 {
            response = self.join_once().await;
        }
        assert_eq!(response.error_code, 0);
        response
    }

    pub(super) fn sync_request(&self, assignments: &[(String, Bytes)]) -> sync_group::Request {
        let row = |(member_id, assignment)| sync_group::RequestAssignment { member_id, assignment };
        sync_group::Request {
            group_id: self.request.group_id.clone(),
            generation_id: self.generation,
            member_id: self.request.member_id.clone(),
            group_instance_id: self.request.group_instance_id.clone(),
            assignments: assignments.iter().cloned().map(row).collect(),
            ..Default::default()
        }
    }

    pub(super) async fn sync(&mut self, assignments: &[(String, Bytes)]) -> sync_group::Response {
        let request = self.sync_request(assignments);
        self.connection.call(5, &request).await
    }

    pub(super) async fn heartbeat(&mut self) -> ErrorCode {
        let request = heartbeat::Request {
            group_id: self.request.group_id.clone(),
            generation_id: self.generation,
            member_id: self.request.member_id.clone(),
            group_instance_id: self.request.group_instance_id.clone(),
        };
        ErrorCode(self.connection.call(4, &request).await.error_code)
    }

    pub(super) async fn leave(&mut self) {
        let request = leave_group::Request {
            group_id: self.request.group_id.clone(),
            member_id: self.request.member_id.clone(),
            ..Default::default()
        };
        assert_eq!(self.connection.call(2, &request).await.error_code, 0);
    }
}

/// A member of a KIP-848 group.
pub(super) struct Kip848Member {
    pub(super) connection: Connection,
    /// The next heartbeat.
    pub(super) request: consumer_group_heartbeat::Request,
}

impl Kip848Member {
    /// Returns a member of the group `g` that subscribes to `topics` and has not joined yet.
    pub(super) fn new(connection: Connection, id: &str, topics: &[&str]) -> Self {
        let request = consumer_group_heartbeat::Request {
            group_id: "g".to_owned(),
            member_id: id.to_owned(),
            rebalance_timeout_ms: LONG_TIMEOUT_MS,
            subscribed_topic_names: Some(strings(topics)),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        Self { connection, request }
    }

    /// Sends a heartbeat that must succeed, adopts its assignment, and returns the number of
    /// assigned partitions.
    pub(super) async fn heartbeat(&mut self) -> usize {
        let response = eventually("the coordinator responds", async || {
            let response = self.connection.call(1, &self.request).await;
            (!is_unavailable(response.error_code)).then_some(response)
        })
        .await;
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        let owned = response.assignment.0.map(|assignment| assignment.topic_partitions);
        let count = owned.iter().flatten().map(|topic| topic.partitions.len()).sum();
        self.request.member_epoch = response.member_epoch;
        self.request.topic_partitions = owned;
        self.request.subscribed_topic_names = None;
        self.request.subscribed_topic_regex = None;
        count
    }

    pub(super) async fn wait_for_assignment(&mut self, partitions: usize) {
        let description = format!("the member has {partitions} partitions");
        eventually(&description, async || (self.heartbeat().await == partitions).then_some(()))
            .await;
    }
}
