//! The calls that backups, restores and mirrors use.

use super::{Call, Client, Error};
use protocol::api::{
    Claim, CopyHeartbeat, EpochsUpdate, Inventory, MirrorView, OffsetsImport, OffsetsImported,
    OffsetsPage, PartitionHistory, TopicSummary, UserCredentials,
};
use protocol::path::segment;
use protocol::{PartitionId, TopicName};
use reqwest::Method;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt::Display;

impl Client {
    /// Describes all topics that the user may describe, with their settings and offsets.
    pub async fn inventory(&self) -> Result<Inventory, Error> {
        self.call(&Call::get("/v1/inventory")).await?.json()
    }

    /// Returns the leader epochs and the compaction of a partition.
    pub async fn history(
        &self,
        topic: &TopicName,
        partition: PartitionId,
    ) -> Result<PartitionHistory, Error> {
        let target = format!("/v1/topics/{topic}/partitions/{partition}/history");
        self.call(&Call::get(target)).await?.json()
    }

    /// Records the source of a topic and makes a session its only writer.
    pub async fn claim(&self, topic: &TopicName, claim: &Claim) -> Result<TopicSummary, Error> {
        let call = Call::new(Method::PUT, format!("/v1/topics/{topic}/origin")).json(claim);
        self.call(&call.repeatable().forward_timeout()).await?.json()
    }

    /// Records newer leader epochs of the source of a claimed topic.
    pub async fn record_epochs(
        &self,
        topic: &TopicName,
        update: &EpochsUpdate,
    ) -> Result<(), Error> {
        let call = Call::new(Method::PATCH, format!("/v1/topics/{topic}/origin")).json(update);
        self.call(&call.repeatable().forward_timeout()).await.map(drop)
    }

    /// Renews a copy session.
    pub async fn renew_session(
        &self,
        session: impl Display,
        heartbeat: &CopyHeartbeat,
    ) -> Result<(), Error> {
        let call = Call::new(Method::PUT, session_path(session)).json(heartbeat);
        self.call(&call.repeatable().forward_timeout()).await.map(drop)
    }

    /// Ends all claims of a copy session.
    pub async fn end_session(&self, session: impl Display) -> Result<(), Error> {
        let call = Call::new(Method::DELETE, session_path(session));
        self.call(&call.repeatable().forward_timeout()).await.map(drop)
    }

    /// Returns the state and the lag of each mirrored topic.
    pub async fn mirrors(&self) -> Result<Vec<MirrorView>, Error> {
        #[derive(Deserialize)]
        struct MirrorsResponse {
            topics: Vec<MirrorView>,
        }
        self.call(&Call::get("/v1/mirrors").forward_timeout())
            .await?
            .json()
            .map(|MirrorsResponse { topics }| topics)
    }

    /// Opens copies to all writers, without checking their lag.
    pub async fn promote(&self, topics: &[TopicName]) -> Result<(), Error> {
        let body = serde_json::json!({ "topics": topics });
        let call = Call::new(Method::POST, "/v1/mirrors/promote").json(&body);
        self.call(&call.repeatable().forward_timeout()).await.map(drop)
    }

    /// Returns one page of the committed offsets of all groups.
    pub async fn export_offsets(&self, page: u32) -> Result<OffsetsPage, Error> {
        self.call(&Call::get(format!("/v1/offsets?page={page}"))).await?.json()
    }

    /// Commits offsets of many groups.
    pub async fn import_offsets(&self, import: &OffsetsImport) -> Result<OffsetsImported, Error> {
        let call = Call::new(Method::PUT, "/v1/offsets").json(import);
        self.call(&call.repeatable().forward_timeout()).await?.json()
    }

    /// Returns all users with their password verifiers and token hashes.
    pub async fn export_credentials(&self) -> Result<BTreeMap<String, UserCredentials>, Error> {
        #[derive(Deserialize)]
        struct CredentialsResponse {
            users: BTreeMap<String, UserCredentials>,
        }
        self.call(&Call::get("/v1/credentials"))
            .await?
            .json()
            .map(|CredentialsResponse { users }| users)
    }

    /// Creates or replaces a user from exported credentials.
    pub async fn import_credentials(
        &self,
        user: &str,
        credentials: &UserCredentials,
    ) -> Result<(), Error> {
        let call = Call::new(Method::PUT, format!("/v1/credentials/{}", segment(user)));
        self.call(&call.json(credentials).repeatable().forward_timeout()).await.map(drop)
    }
}

fn session_path(session: impl Display) -> String {
    format!("/v1/copy-sessions/{}", segment(&session.to_string()))
}
