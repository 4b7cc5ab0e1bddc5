//! Consumer group requests. Like all requests of this client, each has one outcome and is not retried.

use std::collections::BTreeMap;
use std::time::Duration;

use reqwest::{Method, Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::http::PendingRequest;
use super::{Client, Failure, as_read, refused, unsent};
use crate::cluster::words;
use crate::history::{GroupView, Key};

/// A member's generation and assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Share {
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
struct ShareBody {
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
    fn keys_of(&self, places: Vec<TopicPartitionBody>) -> Vec<Key> {
        let ours = places.into_iter().filter(|place| place.topic == self.topic);
        ours.map(|place| Key(place.partition)).collect()
    }

    fn share(&self, body: ShareBody) -> Share {
        Share { generation: body.generation, assigned: self.keys_of(body.assigned) }
    }

    pub(super) fn timed(&self, path: &str) -> String {
        format!("{path}?timeout_ms={}", self.deadline.as_millis())
    }

    /// Returns the group's coordinator, if this client uses the Kafka protocol and has discovered it.
    pub fn coordinator(&self) -> Option<u8> {
        self.kafka.as_ref().and_then(|kafka| kafka.known_coordinator())
    }

    /// Joins a group as a member that fetches its own records. Returns the member ID and the assignment.
    ///
    /// Over HTTP the member chooses its ID. With the Kafka protocol the coordinator assigns the ID, and `member` is
    /// empty until then.
    pub async fn join(
        &self,
        node: u8,
        group: &str,
        member: &str,
        timeout: Duration,
    ) -> Result<(String, Share), Failure> {
        if let Some(kafka) = &self.kafka {
            return kafka.join(node, group, member, timeout).await;
        }
        let ms = timeout.as_millis();
        let wish = json!({
            "topics": [self.topic],
            "member_id": member,
            "delivery": "client",
            "auto_commit": false,
            "session_timeout_ms": ms,
            "rebalance_timeout_ms": ms,
        });
        let path = self.timed(&format!("groups/{group}/members"));
        let request = self.at(Method::POST, node, &path).json(&wish);
        let body: ShareBody = told(said(request, StatusCode::CREATED).await?).await?;
        Ok((member.to_owned(), self.share(body)))
    }

    /// Sends a heartbeat that acknowledges `generation`, and returns the current assignment. With the Kafka protocol,
    /// success means that the assignment is unchanged, so the result is `None`.
    pub async fn heartbeat(
        &self,
        node: u8,
        group: &str,
        member: &str,
        generation: u64,
    ) -> Result<Option<Share>, Failure> {
        if let Some(kafka) = &self.kafka {
            return kafka.heartbeat(node, group, member, generation).await.map(|()| None);
        }
        let path = self.timed(&format!("groups/{group}/members/{member}/heartbeat"));
        let request = self.at(Method::POST, node, &path).json(&json!({"generation": generation}));
        let body: ShareBody = told(said(request, StatusCode::OK).await?).await?;
        Ok(Some(self.share(body)))
    }

    /// Removes a member from its group.
    pub async fn leave(&self, node: u8, group: &str, member: &str) -> Result<(), Failure> {
        if let Some(kafka) = &self.kafka {
            return kafka.leave(node, group, member).await;
        }
        let path = self.timed(&format!("groups/{group}/members/{member}"));
        said(self.at(Method::DELETE, node, &path), StatusCode::NO_CONTENT).await.map(drop)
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
        let path = self.timed(&format!("groups/{group}/offsets"));
        let request = self.at(Method::PUT, node, &path).json(&commit);
        said(request, StatusCode::NO_CONTENT).await.map(drop)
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
        let which: Vec<String> =
            keys.iter().map(|key| format!("{}:{}", self.topic, key.0)).collect();
        let path = self.timed(&format!("groups/{group}/offsets"));
        let path = format!("{path}&partitions={}", which.join(","));
        let answer = self.at(Method::GET, node, &path).send().await;
        let answer = answer.map_err(|error| Failure::Fail(words(&error)))?;
        if answer.status() != StatusCode::OK {
            return Err(as_read(refused(answer).await));
        }
        let body: CommittedBody = told(answer).await.map_err(as_read)?;
        let ours = body.offsets.into_iter().filter(|row| row.topic == self.topic);
        Ok(ours.map(|row| (Key(row.partition), row.offset)).collect())
    }

    /// Returns the coordinator's view of a group. All members are assumed to subscribe to all of `keys`.
    pub async fn describe_group(
        &self,
        node: u8,
        group: &str,
        keys: &[Key],
    ) -> Result<GroupView, Failure> {
        let answer = self.at(Method::GET, node, &format!("groups/{group}")).send().await;
        let answer = answer.map_err(|error| Failure::Fail(words(&error)))?;
        if answer.status() != StatusCode::OK {
            return Err(as_read(refused(answer).await));
        }
        let body: GroupBody = told(answer).await.map_err(as_read)?;
        let members = body.members.into_iter();
        let stable = body.state == "stable";
        // In a classic group, a generation exists only in the coordinator's memory until the members have completed the
        // assignment. The same generation may be reused if the coordinator fails before then.
        let is_settled = stable || self.kafka.is_none();
        Ok(GroupView {
            group: group.to_owned(),
            generation: Some(body.generation).filter(|_| is_settled),
            stable,
            members: members.map(|one| (one.member_id, self.keys_of(one.target))).collect(),
            subscribed: keys.to_vec(),
        })
    }
}

/// Sends a request that changes the group, and fails unless the response status is `good`.
async fn said(request: PendingRequest, good: StatusCode) -> Result<Response, Failure> {
    let answer = request.send().await.map_err(|error| unsent(&error))?;
    if answer.status() == good { Ok(answer) } else { Err(refused(answer).await) }
}

async fn told<T: DeserializeOwned>(answer: Response) -> Result<T, Failure> {
    answer.json().await.map_err(|error| Failure::Info(words(&error)))
}
