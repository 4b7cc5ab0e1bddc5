//! Extractors for path and query parameters. Errors identify the invalid parameter.

pub(super) mod body;
pub(super) mod document;

use crate::derives::IntoParams;
use axum::extract::{FromRequestParts, Query, RawPathParams};
use axum::http::request::Parts;
use protocol::{PartitionId, TopicName};
use serde::de::DeserializeOwned;
use server_core::coordinator::{GroupName, MemberId};
use server_core::error::{Error, ErrorKind};

/// The topic in the request path. Every route with a `{topic}` lists this type among its OpenAPI
/// parameters.
#[derive(IntoParams)]
#[into_params(names("topic"), parameter_in = Path)]
pub(super) struct TopicPath(
    /// The topic
    #[param(value_type = String, pattern = "^[a-zA-Z0-9._-]{1,249}$")]
    pub(super) TopicName,
);

/// The topic and partition in the request path.
pub(super) struct PartitionPath(pub(super) TopicName, pub(super) PartitionId);

/// The topic and the key in the request path.
#[derive(IntoParams)]
#[into_params(names("topic", "key"), parameter_in = Path)]
pub(super) struct KeyPath(
    /// The topic
    #[param(value_type = String, pattern = "^[a-zA-Z0-9._-]{1,249}$")]
    pub(super) TopicName,
    /// The record key: percent-encoded text, unless `key_encoding` is set
    pub(super) String,
);

/// The consumer group in the request path.
pub(super) struct GroupPath(pub(super) GroupName);

/// The queue in the request path.
#[derive(IntoParams)]
#[into_params(names("queue"), parameter_in = Path)]
pub(super) struct QueuePath(
    /// The queue
    #[param(value_type = String)]
    pub(super) GroupName,
);

/// The consumer group and member in the request path.
pub(super) struct MemberPath(pub(super) GroupName, pub(super) MemberId);

/// A parsed query string. Unknown parameters are rejected if `T` denies unknown fields.
pub(super) struct QueryParams<T>(pub(super) T);

/// All parameters of the request path, by name.
pub(super) struct NamedPathParams(RawPathParams);

impl NamedPathParams {
    /// Returns the path parameter `name`.
    pub(super) fn get(&self, name: &str) -> Result<&str, Error> {
        let found = self.0.iter().find(|(key, _)| *key == name).map(|(_, value)| value);
        found.ok_or_else(|| {
            Error::new(ErrorKind::NotFound, format!("the path has no {name} parameter"))
        })
    }

    /// Returns the topic in the path.
    pub(super) fn topic(&self) -> Result<TopicName, Error> {
        Ok(TopicName::new(self.get("topic")?)?)
    }

    /// Returns the consumer group in the path.
    pub(super) fn group(&self) -> Result<GroupName, Error> {
        GroupName::new(self.get("group")?)
    }

    /// Returns the group member in the path.
    pub(super) fn member(&self) -> Result<MemberId, Error> {
        MemberId::new(self.get("member")?)
    }

    /// Returns the partition in the path.
    pub(super) fn partition(&self) -> Result<PartitionId, Error> {
        let text = self.get("partition")?;
        text.parse().map(PartitionId).map_err(|_not_a_number| {
            let message = format!("partition {text:?} in the path is not a non-negative integer");
            Error::new(ErrorKind::InvalidRequest, message)
        })
    }
}

impl<S: Send + Sync> FromRequestParts<S> for NamedPathParams {
    type Rejection = Error;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Error> {
        RawPathParams::from_request_parts(parts, state).await.map(Self).map_err(|rejection| {
            Error::new(ErrorKind::InvalidRequest, format!("path: {}", rejection.body_text()))
        })
    }
}

impl<S: Send + Sync> FromRequestParts<S> for TopicPath {
    type Rejection = Error;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Error> {
        Ok(Self(NamedPathParams::from_request_parts(parts, state).await?.topic()?))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for PartitionPath {
    type Rejection = Error;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Error> {
        let params = NamedPathParams::from_request_parts(parts, state).await?;
        Ok(Self(params.topic()?, params.partition()?))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for KeyPath {
    type Rejection = Error;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Error> {
        let params = NamedPathParams::from_request_parts(parts, state).await?;
        Ok(Self(params.topic()?, params.get("key")?.to_owned()))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for GroupPath {
    type Rejection = Error;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Error> {
        Ok(Self(NamedPathParams::from_request_parts(parts, state).await?.group()?))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for QueuePath {
    type Rejection = Error;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Error> {
        let params = NamedPathParams::from_request_parts(parts, state).await?;
        Ok(Self(GroupName::new(params.get("queue")?)?))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for MemberPath {
    type Rejection = Error;
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Error> {
        let params = NamedPathParams::from_request_parts(parts, state).await?;
        Ok(Self(params.group()?, params.member()?))
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for QueryParams<T> {
    type Rejection = Error;
    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Error> {
        let Query(value) = Query::try_from_uri(&parts.uri).map_err(|rejection| {
            let text = rejection.body_text();
            let reason = text.trim_start_matches("Failed to deserialize query string: ");
            Error::new(ErrorKind::InvalidRequest, format!("query: {reason}"))
        })?;
        Ok(Self(value))
    }
}
