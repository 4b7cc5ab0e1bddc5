//! Claims topics in the target cluster for exclusive writing, applies their plans, and renews the
//! claims with heartbeats.

use super::log::{Log, RemoteLog};
use super::plan::{TopicPlan, built_in, copy_changes};
use super::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster};
use crate::error::{Error, ErrorKind};
use client::{Call, NewTopic, TopicName};
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::{
    Claim, ClaimTarget, CopyHeartbeat, CopyKind, EpochStart, EpochsUpdate, MirrorReport,
};
use reqwest::Method;
use server_core::fan_out::FanOut;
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
    /// `None` below feature level 2, where topics cannot be claimed.
    id: Option<Uuid>,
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
        Self { target, id: target.supports_copies().then(Uuid::new_v4), kind, options }
    }

    /// Returns the cluster that the session writes to.
    pub(crate) fn target(&self) -> &'a RemoteCluster {
        self.target
    }

    /// Returns the session id to send with each append.
    pub(super) fn id(&self) -> Option<Uuid> {
        self.id
    }

    /// Returns a warning for the plan if the target does not support claims.
    pub(crate) fn warning(&self) -> Option<String> {
        let line = "! the target is below feature level 2, so it neither records the source of a \
                    topic nor rejects other writers";
        self.id.is_none().then(|| line.to_owned())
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
        if let Some(id) = self.id {
            let release = async {
                self.heartbeat(report()).await;
                self.target.client().end_session(id).await
            };
            drop(timeout(RELEASE_TIMEOUT, release).await);
        }
        result
    }

    /// Sends one heartbeat. A failure needs no handling, because an append fails if the claim was
    /// lost.
    async fn heartbeat(&self, report: Option<MirrorReport>) {
        let Some(id) = self.id else { return };
        // Use short timeouts, so that one unresponsive broker cannot make the session expire.
        let request_timeout = self.options.timeout / 2;
        let client = self
            .target
            .client()
            .with_timeout(request_timeout)
            .with_probe_timeout(request_timeout / 3);
        drop(client.renew_session(id, &CopyHeartbeat { report }).await);
    }

    /// Asks the target to validate a plan without applying it.
    pub(crate) async fn validate(&self, plan: &TopicPlan) -> Result<(), Error> {
        let client = self.target.client();
        let name = &plan.source.name;
        if let Some(id) = self.id {
            let claim = Claim { validate_only: true, ..self.claim(id, plan) };
            self.target.retry(|| client.claim(name, &claim)).await?;
        } else if plan.existing.is_none() {
            let mut topic = serde_json::json!(new_topic(plan));
            topic.as_object_mut().map(|it| it.insert("validate_only".to_owned(), true.into()));
            let call = Call::new(Method::PUT, format!("/v1/topics/{name}")).json(&topic);
            client.call(&call.repeatable()).await?;
        }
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
        let mut settings = plan.settings.clone();
        let id = match (self.id, plan.existing) {
            (Some(session), _) => {
                let claim = self.claim(session, plan);
                self.target.retry(|| client.claim(name, &claim)).await?.id
            }
            (None, Some((id, _))) => id,
            (None, None) => {
                let id = client.create(name, &new_topic(plan)).await?.1.id;
                // The target may have applied its `new-topic-settings`, which the copy must not
                // keep.
                let overridden =
                    client.describe(name).await?.config.into_iter().filter(|it| !it.is_default);
                let current = overridden.map(|setting| (setting.name, setting.value)).collect();
                settings = copy_changes(&current, &plan.shape.config);
                id
            }
        };
        if let Some((_, current_count)) = plan.existing {
            self.check_unchanged(plan, id, current_count).await?;
        }
        // Without a claim, a reset would select the target's default.
        if self.id.is_none() && settings.values().any(Option::is_none) {
            for setting in self.target.retry(|| client.describe(name)).await?.config {
                let unset = built_in(&setting.name).filter(|value| *value != setting.default);
                if let Some((value, unset)) = settings.get_mut(&setting.name).zip(unset) {
                    value.get_or_insert_with(|| unset.to_owned());
                }
            }
        }
        if !settings.is_empty() {
            self.target.retry(|| client.alter(name, &settings)).await?;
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
        checks.as_completed(CONCURRENT_REQUESTS_MAX).try_collect().await
    }

    /// Records the source's epochs for a partition, before records of these epochs are appended.
    pub(super) async fn record_epochs(
        &self,
        topic: &TopicName,
        partition: u32,
        epochs: Vec<EpochStart>,
    ) -> Result<(), Error> {
        let Some(session) = self.id else { return Ok(()) };
        let update = EpochsUpdate { session, epochs: BTreeMap::from([(partition, epochs)]) };
        Ok(self.target.retry(|| self.target.client().record_epochs(topic, &update)).await?)
    }

    fn claim(&self, session: Uuid, plan: &TopicPlan) -> Claim {
        let may_be_promoted =
            self.kind == CopyKind::Restore || self.options.adopt.contains(&plan.source.name);
        let epochs = (0..).zip(&plan.partitions).filter(|(_, it)| !it.epochs.is_empty());
        Claim {
            session,
            session_timeout_ms: self.options.timeout.as_millis().try_into().unwrap_or(0),
            kind: self.kind,
            source_cluster_id: plan.source.cluster_id,
            source_topic_id: plan.source.id,
            epochs: epochs.map(|(number, plan)| (number, plan.epochs.clone())).collect(),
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

fn new_topic(plan: &TopicPlan) -> NewTopic {
    NewTopic {
        partitions: Some(plan.shape.partitions),
        replication_factor: Some(plan.shape.replication_factor),
        config: plan.shape.config.clone(),
    }
}
