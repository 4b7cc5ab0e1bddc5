//! Distinguishes unauthorized topics and groups from deleted ones. Kafka's listings omit both, but
//! a request for an unauthorized name returns an authorization error, even if it does not exist.

use super::cluster::{KafkaCluster, METADATA_VERSIONS};
use super::codes::omitted;
use crate::error::Error;
use protocol::kafka::{ErrorCode, metadata, offset_fetch};

/// A name that no ACL is expected to match, unless it is for all names.
const UNUSED_NAME: &str = "0f6c1e52-ottla-mirror";

impl KafkaCluster {
    /// Returns whether the user may describe every topic that has no ACL to the contrary.
    pub(crate) async fn shows_any_topic(&self) -> Result<bool, Error> {
        Ok(!self.hides_topic(UNUSED_NAME).await?)
    }

    /// Returns whether the user may describe every group that has no ACL to the contrary.
    pub(crate) async fn shows_any_group(&self) -> Result<bool, Error> {
        Ok(!self.hides_group(UNUSED_NAME).await?)
    }

    /// Returns whether the user may not describe a topic of this name.
    pub(crate) async fn hides_topic(&self, name: &str) -> Result<bool, Error> {
        let topic = metadata::RequestTopic { name: Some(name.into()), ..Default::default() };
        let request = metadata::Request {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let response = self.retry(|| self.call_any(METADATA_VERSIONS, &request)).await?;
        let topic = response.topics.first().ok_or_else(|| omitted(&format!("topic {name}")))?;
        Ok(ErrorCode(topic.error_code) == ErrorCode::TOPIC_AUTHORIZATION_FAILED)
    }

    /// Returns whether the user may not describe a consumer group or share group of this name.
    pub(crate) async fn hides_group(&self, name: &str) -> Result<bool, Error> {
        // Any broker will do, because it authorizes the request before it looks for the group.
        let request = offset_fetch::Request {
            group_id: name.to_owned(),
            topics: Some(Vec::new()),
            ..Default::default()
        };
        let response = self.retry(|| self.call_any(2..=7, &request)).await?;
        Ok(ErrorCode(response.error_code) == ErrorCode::GROUP_AUTHORIZATION_FAILED)
    }
}
