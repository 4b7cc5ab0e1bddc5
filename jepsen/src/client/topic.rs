//! Requests that create, delete, configure and trim topics.

use reqwest::{Method, StatusCode};
use serde_json::{Value, json};

use super::http::PendingRequest;
use super::{Client, Failure, classify_no_response, classify_response};
use crate::history::Key;

/// Whether an administrative request changed anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminOutcome {
    /// This request made the change.
    Now,
    /// The requested state already existed.
    Before,
}

impl Client {
    /// Returns the name of the topic under test.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Creates a topic with one partition.
    pub async fn create_topic(&self, node: u8, name: &str) -> Result<AdminOutcome, Failure> {
        let path = self.with_timeout(&format!("topics/{name}"));
        let request = self.request_to(Method::PUT, node, &path).json(&json!({"partitions": 1}));
        send_admin(request, StatusCode::CREATED, &[StatusCode::OK, StatusCode::CONFLICT]).await
    }

    /// Deletes a topic.
    pub async fn delete_topic(&self, node: u8, name: &str) -> Result<AdminOutcome, Failure> {
        let path = self.accepting_loss(&format!("topics/{name}"));
        let request = self.request_to(Method::DELETE, node, &path);
        send_admin(request, StatusCode::NO_CONTENT, &[StatusCode::NOT_FOUND]).await
    }

    /// Increases a topic's partition count to `count`.
    pub async fn add_partitions(&self, node: u8, name: &str, count: u32) -> Result<(), Failure> {
        let path = self.accepting_loss(&format!("topics/{name}"));
        let request =
            self.request_to(Method::PATCH, node, &path).json(&json!({"partitions": count}));
        send_admin(request, StatusCode::OK, &[]).await.map(drop)
    }

    /// Changes a setting of the topic under test.
    pub async fn set(&self, node: u8, name: &str, value: &str) -> Result<(), Failure> {
        self.configure(node, &self.topic, &[(name, value)].into_iter().collect()).await
    }

    /// Changes several settings of a topic at once.
    pub(crate) async fn configure(
        &self,
        node: u8,
        topic: &str,
        change: &Value,
    ) -> Result<(), Failure> {
        let path = self.accepting_loss(&format!("topics/{topic}/config"));
        send_admin(self.request_to(Method::PATCH, node, &path).json(change), StatusCode::OK, &[])
            .await
            .map(drop)
    }

    /// Deletes a partition's records below `offset`.
    pub async fn trim(&self, node: u8, key: Key, offset: u64) -> Result<(), Failure> {
        let suffix = self.accepting_loss("/trim");
        let request = self
            .partition_request(Method::POST, node, key, &suffix)
            .json(&json!({"offset": offset}));
        send_admin(request, StatusCode::OK, &[]).await.map(drop)
    }

    /// Returns the target of a change that may destroy unfinished work, as the workloads intend.
    fn accepting_loss(&self, path: &str) -> String {
        format!("{}&accept_loss=true", self.with_timeout(path))
    }
}

async fn send_admin(
    request: PendingRequest,
    changed: StatusCode,
    unchanged: &[StatusCode],
) -> Result<AdminOutcome, Failure> {
    let response = request.send().await.map_err(|error| classify_no_response(&error))?;
    match response.status() {
        status if status == changed => Ok(AdminOutcome::Now),
        status if unchanged.contains(&status) => Ok(AdminOutcome::Before),
        _ => Err(classify_response(response).await),
    }
}
