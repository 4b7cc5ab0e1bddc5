//! Copies the whole progress of a queue in a partition: its finished, delayed, scheduled and dead
//! records, and their delivery counts.

use super::remote::RemoteCluster;
use crate::error::{Error, ErrorKind};
use bytes::Bytes;
use client::Call;
use protocol::api::ProgressStatus;
use protocol::path::segment;
use reqwest::Method;
use serde::Deserialize;
use server_core::maps::CollectMap;
use std::collections::BTreeMap;
use uuid::Uuid;

const MEDIA_TYPE: &str = "application/octet-stream";

/// A queue in one partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProgressKey {
    pub(crate) queue: String,
    pub(crate) topic: String,
    pub(crate) partition: u32,
}

/// A progress that a source cluster or a backup has.
#[derive(Debug, Clone)]
pub(crate) struct SourceProgress {
    pub(crate) cluster_id: Uuid,
    pub(crate) topic_id: Uuid,
    pub(crate) version: String,
    /// The number of records that were acknowledged or have died.
    pub(crate) finished: u64,
    /// The content, or `None` if it has to be exported from the source.
    pub(crate) saved: Option<Bytes>,
}

/// The replacement of one progress in a target.
#[derive(Debug, Clone)]
pub(crate) struct ProgressCopy {
    pub(crate) key: ProgressKey,
    pub(crate) source: SourceProgress,
    /// Whether it replaces what workers have done in the target.
    pub(crate) rewinds: bool,
}

pub(crate) type Statuses = BTreeMap<ProgressKey, ProgressStatus>;

/// Returns the status of a queue in each available partition. It is empty if the cluster has
/// no such queue.
pub(crate) async fn statuses(
    remote: &RemoteCluster,
    queue: &str,
) -> Result<Statuses, client::Error> {
    #[derive(Deserialize)]
    struct Response {
        partitions: Vec<ProgressStatus>,
    }
    let call = Call::get(format!("/v1/queues/{}/progress", segment(queue)));
    let partitions = match remote.retry(|| remote.client().call(&call)).await {
        Err(client::Error::Refused { status: 404, .. }) => Vec::new(),
        response => response?.json::<Response>()?.partitions,
    };
    let key = |status: &ProgressStatus| ProgressKey {
        queue: queue.to_owned(),
        topic: status.topic.clone(),
        partition: status.partition,
    };
    Ok(partitions.into_iter().map(|status| (key(&status), status)).collect_map())
}

impl ProgressKey {
    /// Returns the error for a progress that is not copied because its partition has no leader.
    pub(crate) fn unavailable(&self) -> Error {
        let Self { queue, topic, partition } = self;
        let message = format!(
            "the progress of queue {queue:?} in {topic}-{partition}: the partition is unavailable"
        );
        Error::new(ErrorKind::Unavailable, message)
    }

    fn path(&self, query: &str) -> String {
        let Self { queue, topic, partition } = self;
        format!("/v1/queues/{}/progress/{topic}/{partition}?{query}", segment(queue))
    }

    /// Returns the encoded progress, or `None` if the queue or the topic with this id is gone.
    pub(crate) async fn export(
        &self,
        source: &RemoteCluster,
        topic_id: Uuid,
    ) -> Result<Option<Bytes>, client::Error> {
        let call = Call::get(self.path(&format!("topic_id={topic_id}"))).accept(MEDIA_TYPE);
        match source.retry(|| source.client().call(&call)).await {
            // Confirm that the queue or topic is gone, because a new leader with stale metadata
            // also responds with 404.
            Err(error @ client::Error::Refused { status: 404, .. }) => {
                if self.exists(source, topic_id).await? { Err(error) } else { Ok(None) }
            }
            response => Ok(Some(response?.body().clone())),
        }
    }

    /// Returns whether the queue still reads the topic with this id.
    async fn exists(&self, source: &RemoteCluster, topic_id: Uuid) -> Result<bool, client::Error> {
        let queue = source.client().queue(&self.queue);
        let topics = match source.retry(|| queue.describe()).await {
            Err(client::Error::Refused { status: 404, .. }) => return Ok(false),
            view => view?.summary.topics,
        };
        if !topics.contains(&self.topic) {
            return Ok(false);
        }
        let topics = source.retry(|| source.client().topics()).await?;
        Ok(topics.iter().any(|topic| topic.id == topic_id))
    }
}

impl ProgressCopy {
    /// Replaces the progress in `target`. `source` is needed unless the progress is from a backup.
    pub(crate) async fn apply(
        &self,
        source: Option<&RemoteCluster>,
        target: &RemoteCluster,
    ) -> Result<(), client::Error> {
        let SourceProgress { cluster_id, topic_id, version, saved, .. } = &self.source;
        let content = match source.filter(|_| saved.is_none()) {
            Some(source) => self.key.export(source, *topic_id).await?,
            None => saved.clone(),
        };
        let Some(content) = content else { return Ok(()) };
        let query = format!("source={cluster_id}&version={version}&rewind={}", self.rewinds);
        let call =
            Call::new(Method::PUT, self.key.path(&query)).body(MEDIA_TYPE, content).repeatable();
        target.retry(|| target.client().call(&call)).await.map(drop)
    }
}
