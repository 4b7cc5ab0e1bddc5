//! Consumer group requests. Like all requests of this client, each has one outcome and is not
//! retried.

use std::collections::BTreeMap;
use std::time::Duration;

use reqwest::{Method, Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::http::PendingRequest;
use super::{Client, Failure, classify_no_response, classify_response, into_definite};
use crate::cluster::error_chain;
use crate::history::{GroupView, Key};

/// A member's generation and assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAssignment {
    /// The group's newest generation.
    pub generation: u64,
    /// The partitions assigned to the member.
    pub assigned: Vec<Key>,
}

#[derive(Deserialize)]
struct TopicPartitionBody {
    topic: String,
    partition: u32,
}

#[derive(Deserialize)]
struct AssignmentBody {
    generation: u64,
    assigned: Vec<TopicPartitionBody>,
}

#[derive(Deserialize)]
struct CommittedBody {
    offsets: Vec<CommittedRow>,
}

#[derive(Deserialize)]
struct CommittedRow {
    topic: String,
    partition: u32,
    offset: Option<u64>,
}

#[derive(Deserialize)]
struct GroupBody {
    state: String,
    generation: u64,
    members: Vec<MemberBody>,
}

#[derive(Deserialize)]
struct MemberBody {
    member_id: String,
    target: Vec<TopicPartitionBody>,
}

impl Client {
    fn keys_of(&self, partitions: Vec<TopicPartitionBody>) -> Vec<Key> {
        let ours = partitions.into_iter().filter(|entry| entry.topic == self.topic);
        ours.map(|entry| Key(entry.partition)).collect()
    }

    fn assignment(&self, body: AssignmentBody) -> MemberAssignment {
        MemberAssignment { generation: body.generation, assigned: self.keys_of(body.assigned) }
    }

    pub(super) fn with_timeout(&self, path: &str) -> String {
        format!("{path}?timeout_ms={}", self.timeout.as_millis())
    }

    /// Returns the group's coordinator, if this client uses the Kafka protocol and has discovered
    /// it.
    pub fn coordinator(&self) -> Option<u8> {
        self.kafka.as_ref().and_then(|kafka| kafka.cached_coordinator())
    }

    /// Joins a group as a member that fetches its own records. Returns the member ID and the
    /// assignment.
    ///
    /// Over HTTP the member chooses its ID. With the Kafka protocol the coordinator assigns the ID,
    /// and `member` is empty until then.
    pub async fn join(
        &self,
        node: u8,
        group: &str,
        member: &str,
        timeout: Duration,
    ) -> Result<(String, MemberAssignment), Failure> {
        if let Some(kafka) = &self.kafka {
            return kafka.join(node, group, member, timeout).await;
        }
        let timeout_ms = timeout.as_millis();
        let payload = json!({
            "topics": [self.topic],
            "member_id": member,
            "delivery": "client",
            "auto_commit": false,
            "session_timeout_ms": timeout_ms,
            "rebalance_timeout_ms": timeout_ms,
        });
        let path = self.with_timeout(&format!("groups/{group}/members"));
        let request = self.request_to(Method::POST, node, &path).json(&payload);
        let body: AssignmentBody =
            parse_json(send_expecting(request, StatusCode::CREATED).await?).await?;
        Ok((member.to_owned(), self.assignment(body)))
    }

    /// Sends a heartbeat that acknowledges `generation`, and returns the current assignment. With
    /// the Kafka protocol, success means that the assignment is unchanged, so the result is `None`.
    pub async fn heartbeat(
        &self,
        node: u8,
        group: &str,
        member: &str,
        generation: u64,
    ) -> Result<Option<MemberAssignment>, Failure> {
        if let Some(kafka) = &self.kafka {
            return kafka.heartbeat(node, group, member, generation).await.map(|()| None);
        }
        let path = self.with_timeout(&format!("groups/{group}/members/{member}/heartbeat"));
        let request =
            self.request_to(Method::POST, node, &path).json(&json!({"generation": generation}));
        let body: AssignmentBody =
            parse_json(send_expecting(request, StatusCode::OK).await?).await?;
        Ok(Some(self.assignment(body)))
    }

    /// Removes a member from its group.
    pub async fn leave(&self, node: u8, group: &str, member: &str) -> Result<(), Failure> {
        if let Some(kafka) = &self.kafka {
            return kafka.leave(node, group, member).await;
        }
        let path = self.with_timeout(&format!("groups/{group}/members/{member}"));
        send_expecting(self.request_to(Method::DELETE, node, &path), StatusCode::NO_CONTENT)
            .await
            .map(drop)
    }

    /// Commits offsets as a member, in a generation that the member has acknowledged.
    pub async fn commit(
        &self,
        node: u8,
        group: &str,
        (member, generation): (&str, u64),
        offsets: &BTreeMap<Key, u64>,
    ) -> Result<(), Failure> {
        if let Some(kafka) = &self.kafka {
            return kafka.commit(node, group, member, generation, offsets).await;
        }
        let row = |(key, offset): (&Key, &u64)| json!({"topic": self.topic, "partition": key.0, "offset": offset});
        let rows: Vec<Value> = offsets.iter().map(row).collect();
        let commit = json!({"offsets": rows, "member_id": member, "generation": generation});
        let path = self.with_timeout(&format!("groups/{group}/offsets"));
        let request = self.request_to(Method::PUT, node, &path).json(&commit);
        send_expecting(request, StatusCode::NO_CONTENT).await.map(drop)
    }

    /// Fetches a group's committed offsets for the partitions in `keys`.
    pub async fn committed(
        &self,
        node: u8,
        group: &str,
        keys: &[Key],
    ) -> Result<BTreeMap<Key, Option<u64>>, Failure> {
        if let Some(kafka) = &self.kafka {
            return kafka.committed(node, group, keys).await;
        }
        let partitions: Vec<String> =
            keys.iter().map(|key| format!("{}:{}", self.topic, key.0)).collect();
        let path = self.with_timeout(&format!("groups/{group}/offsets"));
        let path = format!("{path}&partitions={}", partitions.join(","));
        let response = self.request_to(Method::GET, node, &path).send().await;
        let response = response.map_err(|error| Failure::Fail(error_chain(&error)))?;
        if response.status() != StatusCode::OK {
            return Err(into_definite(classify_response(response).await));
        }
        let body: CommittedBody = parse_json(response).await.map_err(into_definite)?;
        let ours = body.offsets.into_iter().filter(|row| row.topic == self.topic);
        Ok(ours.map(|row| (Key(row.partition), row.offset)).collect())
    }

    /// Returns the coordinator's view of a group. All members are assumed to subscribe to all of
    /// `keys`.
    pub async fn describe_group(
        &self,
        node: u8,
        group: &str,
        keys: &[Key],
    ) -> Result<GroupView, Failure> {
        let response = self.request_to(Method::GET, node, &format!("groups/{group}")).send().await;
        let response = response.map_err(|error| Failure::Fail(error_chain(&error)))?;
        if response.status() != StatusCode::OK {
            return Err(into_definite(classify_response(response).await));
        }
        let body: GroupBody = parse_json(response).await.map_err(into_definite)?;
        let members = body.members.into_iter();
        let stable = body.state == "stable";
        // In a classic group, a generation exists only in the coordinator's memory until the
        // members have completed the assignment. The same generation may be reused if the
        // coordinator fails before then.
        let is_settled = stable || self.kafka.is_none();
        Ok(GroupView {
            group: group.to_owned(),
            generation: is_settled.then_some(body.generation),
            stable,
            members: members
                .map(|member| (member.member_id, self.keys_of(member.target)))
                .collect(),
            subscribed: keys.to_vec(),
        })
    }
}

/// Sends a request that changes the group, and fails unless the response status is `expected`.
async fn send_expecting(
    request: PendingRequest,
    expected: StatusCode,
) -> Result<Response, Failure> {
    let response = request.send().await.map_err(|error| classify_no_response(&error))?;
    if response.status() == expected {
        Ok(response)
    } else {
        Err(classify_response(response).await)
    }
}

async fn parse_json<T: DeserializeOwned>(response: Response) -> Result<T, Failure> {
    response.json().await.map_err(|error| Failure::Info(error_chain(&error)))
}
