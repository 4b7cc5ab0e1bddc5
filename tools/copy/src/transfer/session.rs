//! Claims topics in the target cluster for exclusive writing, applies their plans, and renews the
//! claims with heartbeats.

use super::log::{Log, RemoteLog};
use super::plan::TopicPlan;
use super::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster};
use crate::error::{Error, ErrorKind};
use client::{Call, TopicName};
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::{
    Claim, ClaimTarget, CopyHeartbeat, CopyKind, EpochStart, EpochsUpdate, MirrorReport,
};
use reqwest::Method;
use server_core::fan_out::FanOut;
use server_core::maps::CollectMap;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

/// The maximum interval between heartbeats. A broker waits for two heartbeats before it rejects
/// another writer.
const HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// The timeout for ending a session on exit. A session that is not ended expires.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// How a mirror or a restore claims topics.
#[derive(Debug, Clone)]
pub struct SessionOptions {
    /// The existing topics that count as copies even if that cannot be verified.
    pub adopt: Vec<TopicName>,
    /// How long the claims last without a heartbeat.
    pub timeout: Duration,
    /// Whether records are copied even if the target lacks the schemas that they name.
    pub without_schemas: bool,
}

impl Default for SessionOptions {
    fn default() -> Self {
        Self { adopt: Vec::new(), timeout: Duration::from_secs(6), without_schemas: false }
    }
}

/// A session that holds exclusive write access to the topics being copied into one target cluster.
#[derive(Debug)]
pub(crate) struct Session<'a> {
    target: &'a RemoteCluster,
    id: Uuid,
    kind: CopyKind,
    options: &'a SessionOptions,
}

impl<'a> Session<'a> {
    /// Creates a session. It is registered with the cluster by its first claim or heartbeat.
    pub(crate) fn new(
        target: &'a RemoteCluster,
        kind: CopyKind,
        options: &'a SessionOptions,
    ) -> Self {
        Self { target, id: Uuid::new_v4(), kind, options }
    }

    /// Returns the cluster that the session writes to.
    pub(crate) fn target(&self) -> &'a RemoteCluster {
        self.target
    }

    /// Returns the session id to send with each append.
    pub(crate) fn id(&self) -> Uuid {
        self.id
    }

    /// Runs `work` while sending heartbeats, until it ends or `stop` resolves. Then releases the
    /// claims.
    pub(crate) async fn run<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
        report: impl Fn() -> Option<MirrorReport>,
        stop: impl Future<Output = Error>,
    ) -> Result<T, Error> {
        let heartbeats = async {
            loop {
                let delay = sleep(HEARTBEAT_INTERVAL_MAX.min(self.options.timeout / 6));
                tokio::join!(self.heartbeat(report()), delay);
            }
        };
        let result = tokio::select! {
            result = work => result,
            error = stop => Err(error),
            never = heartbeats => never,
        };
        let release = async {
            self.heartbeat(report()).await;
            self.target.client().end_session(self.id).await
        };
        drop(timeout(RELEASE_TIMEOUT, release).await);
        result
    }

    /// Sends one heartbeat. A failure needs no handling, because an append fails if the claim was
    /// lost.
    async fn heartbeat(&self, report: Option<MirrorReport>) {
        // Use short timeouts, so that one unresponsive broker cannot make the session expire.
        let request_timeout = self.options.timeout / 2;
        let client = self
            .target
            .client()
            .with_timeout(request_timeout)
            .with_probe_timeout(request_timeout / 3);
        drop(client.renew_session(self.id, &CopyHeartbeat { report }).await);
    }

    /// Asks the target to validate a plan without applying it.
    pub(crate) async fn validate(&self, plan: &TopicPlan) -> Result<(), Error> {
        let client = self.target.client();
        let name = &plan.source.name;
        let claim = Claim { validate_only: true, ..self.claim(plan) };
        self.target.retry(|| client.claim(name, &claim)).await?;
        Ok(())
    }

    /// Checks that the target would create the topic of a plan with more partitions.
    pub(crate) async fn validate_partitions(
        &self,
        plan: &TopicPlan,
        partitions: u32,
    ) -> Result<(), Error> {
        let topic = serde_json::json!({
            "partitions": partitions,
            "replication_factor": plan.shape.replication_factor,
            "validate_only": true,
        });
        let call = Call::new(Method::PUT, format!("/v1/topics/{}", plan.source.name)).json(&topic);
        let call = call.repeatable();
        self.target.retry(|| self.target.client().call(&call)).await?;
        Ok(())
    }

    /// Claims a topic, creating it if necessary, and applies the planned settings and partition
    /// count. Returns the topic id.
    pub(crate) async fn apply(&self, plan: &TopicPlan) -> Result<Uuid, Error> {
        let client = self.target.client();
        let name = &plan.source.name;
        let claim = self.claim(plan);
        let id = self.target.retry(|| client.claim(name, &claim)).await?.id;
        if let Some((_, current_count)) = plan.existing {
            self.check_unchanged(plan, id, current_count).await?;
        }
        if !plan.settings.is_empty() {
            self.target.retry(|| client.alter(name, &plan.settings)).await?;
        }
        if plan.existing.is_some_and(|(_, current_count)| current_count < plan.shape.partitions) {
            client.grow(name, plan.shape.partitions).await?;
        }
        Ok(id)
    }

    /// Checks that no records were appended to the topic between planning and claiming it.
    async fn check_unchanged(
        &self,
        plan: &TopicPlan,
        id: Uuid,
        partition_count: u32,
    ) -> Result<(), Error> {
        let checks = stream::iter((0..partition_count).zip(&plan.partitions)).map(
            |(number, planned)| async move {
                let copy = RemoteLog::new(self.target, &plan.source, id, number);
                if copy.history().await?.ends.high_watermark == planned.end {
                    return Ok(());
                }
                let message = format!(
                    "{} was written to by another client while it was being checked",
                    copy.name()
                );
                Err(Error::new(ErrorKind::Conflict, message).hint("run the command again"))
            },
        );
        checks.in_any_order(CONCURRENT_REQUESTS_MAX).try_collect().await
    }

    /// Records the source's epochs for a partition, before records of these epochs are appended.
    pub(super) async fn record_epochs(
        &self,
        topic: &TopicName,
        partition: u32,
        epochs: Vec<EpochStart>,
    ) -> Result<(), Error> {
        let update =
            EpochsUpdate { session: self.id, epochs: BTreeMap::from([(partition, epochs)]) };
        Ok(self.target.retry(|| self.target.client().record_epochs(topic, &update)).await?)
    }

    fn claim(&self, plan: &TopicPlan) -> Claim {
        let may_be_promoted =
            self.kind == CopyKind::Restore || self.options.adopt.contains(&plan.source.name);
        let epochs =
            (0..).zip(&plan.partitions).filter(|(_, partition)| !partition.epochs.is_empty());
        Claim {
            session: self.id,
            session_timeout_ms: self.options.timeout.as_millis().try_into().unwrap_or(0),
            kind: self.kind,
            source_cluster_id: plan.source.cluster_id,
            source_topic_id: plan.source.id,
            epochs: epochs.map(|(number, plan)| (number, plan.epochs.clone())).collect_map(),
            target: match plan.existing {
                None => ClaimTarget::Create(plan.shape.clone()),
                Some((id, _)) if may_be_promoted => ClaimTarget::Adopt(id),
                Some((id, _)) => ClaimTarget::Existing(id),
            },
            requires: plan.required_operations(),
            validate_only: false,
        }
    }
}
