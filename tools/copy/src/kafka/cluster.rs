//! Finds the brokers of a Kafka cluster, and retries requests with fresh metadata.

use super::layout::{Layout, derive_id};
use super::settings::Translated;
use crate::error::{Error, ErrorKind};
use crate::transfer::source::TopicPattern;
use client::Backoff;
use kafka_client::{Config, Pool};
use parking_lot::Mutex;
use protocol::kafka::{Request, metadata};
use server_core::security::NameMapping;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The supported `Metadata` versions. Version 4 is the first that can forbid the creation of a
/// topic that the request names.
pub(super) const METADATA_VERSIONS: RangeInclusive<i16> = 4..=12;

/// A connection to a cluster that speaks the Kafka protocol.
#[derive(Debug)]
pub struct KafkaCluster {
    pool: Pool,
    bootstrap: Vec<String>,
    cluster_id: Uuid,
    layout: Mutex<Arc<Layout>>,
    /// The preferred broker for metadata requests. Using one broker keeps the responses monotonic.
    /// The lock also lets concurrent callers share one request.
    metadata_broker: tokio::sync::Mutex<String>,
    /// The settings of the topics, by topic id. Those of deleted topics are dropped.
    pub(super) settings: Mutex<BTreeMap<Uuid, TopicSettings>>,
    /// How long transient errors are retried.
    retry_timeout: Duration,
    /// The groups that no listing shows.
    pub(crate) excluded_groups: Option<TopicPattern>,
    /// How the target names the users of certificates.
    pub(crate) certificate_names: NameMapping,
}

/// The cached settings of a topic.
#[derive(Debug)]
pub(super) struct TopicSettings {
    pub(super) read_at: Instant,
    /// `None` if the user may not read them.
    pub(super) translated: Option<Translated>,
}

impl KafkaCluster {
    /// Connects to the first of the `bootstrap` addresses that responds.
    pub async fn connect(
        bootstrap: Vec<String>,
        config: Config,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let pool = Pool::new(config, timeout);
        let (address, layout) = first_layout(&pool, &bootstrap).await?;
        Ok(Self {
            pool: pool.within_cluster(layout.cluster_name.clone()),
            bootstrap,
            cluster_id: derive_id(&layout.cluster_name),
            layout: Mutex::new(Arc::new(layout)),
            metadata_broker: address.into(),
            settings: Mutex::default(),
            excluded_groups: None,
            certificate_names: NameMapping::default(),
            retry_timeout: timeout,
        })
    }

    /// Returns whether this is the Kafka listener of the Ottla cluster with this id.
    pub fn is_listener_of(&self, cluster_id: Uuid) -> bool {
        self.layout().cluster_name == cluster_id.to_string()
    }

    /// Disables retries of transient errors, for a caller that has its own retry loop and polls the
    /// inventory.
    pub(crate) fn without_retries(self) -> Self {
        Self { retry_timeout: Duration::ZERO, ..self }
    }

    /// Returns the id that stands for the cluster in the origin of a copy.
    pub(crate) fn cluster_id(&self) -> Uuid {
        self.cluster_id
    }

    /// Returns the id of a topic, according to the latest metadata.
    pub(crate) fn topic_id(&self, name: &str) -> Option<Uuid> {
        self.layout().topics.get(name).map(|topic| topic.id)
    }

    /// Returns the names of the topics that can be mirrored, according to the latest metadata.
    pub(crate) fn topic_names(&self) -> Vec<String> {
        let layout = self.layout();
        layout
            .topics
            .iter()
            .filter(|(_, it)| !it.is_internal)
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns the latest metadata.
    pub(super) fn layout(&self) -> Arc<Layout> {
        Arc::clone(&self.layout.lock())
    }

    /// Returns metadata that was requested at or after `since`.
    pub(super) async fn refresh(&self, since: Instant) -> Result<Arc<Layout>, Error> {
        let mut preferred = self.metadata_broker.lock().await;
        let known = self.layout();
        if known.requested_at >= since {
            return Ok(known);
        }
        let mut addresses = vec![preferred.clone()];
        for address in known.brokers.values().chain(&self.bootstrap) {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        let (address, layout) = first_layout(&self.pool, &addresses).await?;
        if layout.cluster_name != known.cluster_name {
            let message = format!(
                "the cluster id at {address} changed from {:?} to {:?}",
                known.cluster_name, layout.cluster_name
            );
            return Err(Error::new(ErrorKind::Conflict, message));
        }
        *preferred = address;
        *self.layout.lock() = Arc::new(layout);
        Ok(self.layout())
    }

    /// Asks a leader whether the topic of this name, which it has just served, still has this id.
    pub(super) async fn confirm_topic_id(
        &self,
        leader: &str,
        name: &str,
        id: Uuid,
    ) -> Result<(), Error> {
        let layout = read_layout(&self.pool, leader, Some(name)).await?;
        // Make a mismatch retriable, because the leader's metadata may only be stale.
        let confirmed = layout.topic(name, id).map(drop);
        confirmed.map_err(|error| Error::new(ErrorKind::Unavailable, error.message))
    }

    /// Sends a request to a broker, in the highest of `versions` that it supports.
    pub(super) async fn call<R: Request + Sync>(
        &self,
        address: &str,
        versions: RangeInclusive<i16>,
        request: &R,
    ) -> Result<R::Response, Error> {
        Ok(Box::pin(self.pool.call(address, versions, request)).await?)
    }

    /// Sends a request that every broker can serve.
    pub(super) async fn call_any<R: Request + Sync>(
        &self,
        versions: RangeInclusive<i16>,
        request: &R,
    ) -> Result<R::Response, Error> {
        let address = self.metadata_broker.lock().await.clone();
        self.call(&address, versions, request).await
    }

    /// Returns whether a broker supports one of these versions of an API.
    pub(super) async fn supports<R: Request>(
        &self,
        address: &str,
        versions: RangeInclusive<i16>,
    ) -> Result<bool, Error> {
        Ok(Box::pin(self.pool.version::<R>(address, versions)).await?.is_some())
    }

    /// Repeats `attempt` after transient errors, each time with fresh metadata, until the retry
    /// timeout expires.
    pub(crate) async fn retry<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let deadline = Instant::now() + self.retry_timeout;
        let mut backoff = Backoff::default();
        loop {
            let result = Box::pin(attempt()).await;
            let failed_at = Instant::now();
            let is_transient = result.as_ref().is_err_and(|it| it.kind == ErrorKind::Unavailable);
            if !is_transient || failed_at >= deadline {
                return result;
            }
            sleep(backoff.next(None)).await;
            // If no broker responds, the next attempt reports that.
            drop(self.refresh(failed_at).await);
        }
    }
}

/// Returns the metadata of the first broker that responds, and its address.
async fn first_layout(pool: &Pool, addresses: &[String]) -> Result<(String, Layout), Error> {
    let mut first_error = None;
    for address in addresses {
        match read_layout(pool, address, None).await {
            Ok(layout) => return Ok((address.clone(), layout)),
            Err(error) if error.kind == ErrorKind::Unavailable => first_error.get_or_insert(error),
            Err(error) => return Err(error),
        };
    }
    Err(first_error.unwrap_or_else(|| Error::new(ErrorKind::InvalidInput, "no broker address")))
}

/// Reads the metadata of one topic, or of all.
async fn read_layout(pool: &Pool, address: &str, topic: Option<&str>) -> Result<Layout, Error> {
    let named =
        |name: &str| metadata::RequestTopic { name: Some(name.into()), ..Default::default() };
    let request = metadata::Request {
        topics: topic.map(|name| vec![named(name)]),
        allow_auto_topic_creation: false,
        ..Default::default()
    };
    let requested_at = Instant::now();
    Layout::new(Box::pin(pool.call(address, METADATA_VERSIONS, &request)).await?, requested_at)
}
