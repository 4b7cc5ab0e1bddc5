//! Changes of the registry.
//!
//! The node that receives a request decides it first, which settles refusals and the many
//! registrations of known schemas. A real change goes to the leader of `_schemas`, which decides it
//! again and appends its records on the condition that the log still ends where its catalog does.
//! That condition alone keeps ids unique, also across leader changes. The single queue on the
//! leader adds fairness: nodes that raced for the end would starve each other.

use super::rollbacks::{self, Evidence};
use super::{SchemaTopicOwner, Schemas};
use crate::cluster::NewTopic;
use crate::replicas::AppendBatch;
use crate::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use protocol::PartitionId;
use protocol::api::{CopyKind, CopyState};
use protocol::batch::{BatchBuilder, Compression};
use raft::{Acks, Offset};
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorKind};
use server_core::metadata::METADATA_GROUP;
use server_core::metadata::settings::{SCHEMA_REGISTRY_BUILTIN, registry_topic_settings};
use server_core::registry::{
    Catalog, Change, ChangeOutcome, Decision, ROLLBACK_HEADER, Record, RegistryError, TOPIC,
    topic_name,
};
use server_core::tasks::boxed;
use std::sync::atomic::Ordering;
use std::time::Duration;
use storage::planted;
use tokio::time::{Instant, sleep, timeout_at};

/// The pause before a change is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A registry change, which the leader of `_schemas` validates and appends.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct ChangeSchemas(Change);

/// The outcome of a change, or the registry's refusal.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Verdict(Result<ChangeOutcome, RegistryError>);

plain_messages!(ChangeSchemas, Verdict);

declare_call!(ChangeSchemas => Verdict, 141, NonIdempotent);

impl Schemas {
    /// Carries out a change, and creates the topic for the first one.
    #[boxed]
    pub async fn change(
        &self,
        change: Change,
        deadline: Instant,
    ) -> Result<ChangeOutcome, RegistryError> {
        let decision = self.decide(&change, self.current(deadline).await?, deadline).await?;
        if decision.records.is_empty() {
            return Ok(decision.outcome);
        }
        if self.owner().is_none() {
            Box::pin(self.create_topic(deadline)).await?;
        }
        let outcome = Box::pin(self.send_to_leader(&change, deadline)).await?.0?;
        if matches!(change, Change::DeleteSubject { .. } | Change::DeleteVersion { .. }) {
            // Lookups by id use the cached catalog. The deletion has succeeded even if this read
            // fails.
            drop(self.current(deadline).await);
        }
        Ok(outcome)
    }

    /// Applies a change to `catalog` alone, and returns its decision. Fails if the change would be
    /// refused.
    #[boxed]
    pub async fn preview(
        &self,
        change: &Change,
        catalog: &mut Catalog,
        deadline: Instant,
    ) -> Result<Decision, RegistryError> {
        let decision = self.decide(change, catalog.clone(), deadline).await?;
        for record in &decision.records {
            self.check_ownership()?;
            let replayed = catalog.replay(Some(&record.key()), record.value().as_deref());
            replayed.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?;
        }
        Ok(decision)
    }

    /// Fails if a change would be refused. This call blocks.
    pub fn dry_run(&self, catalog: &Catalog, change: &Change) -> Result<(), RegistryError> {
        if !change.decide(catalog)?.records.is_empty() {
            self.check_ownership()?;
        }
        Ok(())
    }

    /// Checks that no other registry assigns this cluster's ids.
    fn check_ownership(&self) -> Result<(), Error> {
        let message = match self.owner() {
            Some(SchemaTopicOwner::Other) => format!(
                "topic {TOPIC} belongs to another registry; to take it over, stop that registry and set \
                 {SCHEMA_REGISTRY_BUILTIN}=true on the topic"
            ),
            None if self.cluster.config().schema_registry.is_some() => {
                "this cluster uses the external registry of --schema-registry, whose ids would \
                 conflict with those of the built-in one; register the schema there"
                    .to_owned()
            }
            Some(SchemaTopicOwner::BuiltIn) if self.is_mirrored() => format!(
                "topic {TOPIC} is a mirror of a registry that would assign the same ids; make the change there, or fail over \
                 with `ottla mirror promote`"
            ),
            Some(SchemaTopicOwner::BuiltIn) | None => return Ok(()),
        };
        Err(Error::new(ErrorKind::PolicyViolation, message))
    }

    /// Returns whether the registry is a copy that waits for its promotion. Its mirror need not be
    /// running.
    fn is_mirrored(&self) -> bool {
        let image = self.router.image();
        let origin =
            image.topic(&topic_name()).ok().and_then(|topic| image.origins().get(topic.id));
        origin.is_some_and(|origin| {
            origin.kind == CopyKind::Mirror
                && matches!(origin.state, CopyState::Claimed | CopyState::Released)
        })
    }

    async fn decide(
        &self,
        change: &Change,
        catalog: Catalog,
        deadline: Instant,
    ) -> Result<Decision, RegistryError> {
        let change = change.clone();
        self.evaluate(deadline, move || change.decide(&catalog)).await
    }

    async fn create_topic(&self, deadline: Instant) -> Result<(), Error> {
        self.check_ownership()?;
        let topic = NewTopic {
            name: topic_name(),
            partitions: Some(1),
            replication_factor: None,
            config: registry_topic_settings(),
            validate_only: false,
        };
        match self.cluster.create_topic(topic, deadline).await {
            Err(error) if error.kind != ErrorKind::TopicExists => Err(error),
            // Read the catalog, which waits until this node knows the topic.
            Ok(_) | Err(_) => self.current(deadline).await.map(drop),
        }
    }

    /// Sends a change to the leader. A registration is repeated if its outcome is unknown, because
    /// the repetition finds the version that it added, and not every serializer retries.
    async fn send_to_leader(&self, change: &Change, deadline: Instant) -> Result<Verdict, Error> {
        let target = self.router.partition(&topic_name(), PartitionId(0))?;
        loop {
            let result =
                self.router.route(self, &target, ChangeSchemas(change.clone()), deadline).await;
            let is_unknown = result.as_ref().is_err_and(|it| it.kind == ErrorKind::OutcomeUnknown);
            let has_time = Instant::now() + RETRY_DELAY < deadline;
            if !(is_unknown && has_time && matches!(change, Change::Register(_))) {
                return result;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    fn evidence(&self, lost_offsets: u64) -> Result<Evidence, NotServed> {
        let metadata = self.router.node().group(METADATA_GROUP).ok_or_else(NotServed::no_leader)?;
        let takeovers_due = self.replicas.remote_tier().takeovers_due.load(Ordering::Relaxed);
        Ok(Evidence { metadata_term: metadata.role().term().get(), takeovers_due, lost_offsets })
    }

    async fn append(
        &self,
        target: &Target,
        records: &[Record],
        rollbacks: &[String],
        end: u64,
        deadline: Instant,
    ) -> Result<(), NotServed> {
        self.check_ownership()?;
        let mut batch = BatchBuilder::new();
        let now_ms = self.replicas.now_ms();
        let headers = rollbacks.iter().map(|name| (ROLLBACK_HEADER, Some(name.as_bytes())));
        for record in records {
            batch.push(now_ms, Some(&record.key()), record.value().as_deref(), headers.clone());
        }
        let mut expected_end = Some(Offset::new(end));
        if planted!(SchemaIdShared) {
            expected_end = None;
        }
        let batch = batch.finish(Compression::None);
        let append = AppendBatch { batch, acks: Acks::Quorum, expected_end, check: None };
        self.replicas.append_schemas(target, append, deadline).await
    }
}

impl Serve<ChangeSchemas> for Schemas {
    async fn serve(
        &self,
        target: &Target,
        ChangeSchemas(change): ChangeSchemas,
        deadline: Instant,
    ) -> Result<Verdict, NotServed> {
        let busy = || Error::new(ErrorKind::NotReady, "timed out waiting for other schema changes");
        let turn =
            timeout_at(deadline, self.write_turn.acquire()).await.map_err(|_elapsed| busy())?;
        if planted!(SchemaIdShared) {
            drop(turn);
        }
        while Instant::now() < deadline {
            let (mut catalog, log) = Box::pin(self.replicas.current_catalog(deadline)).await?;
            let evidence = self.evidence(log.lost_offsets)?;
            let mut rollbacks = rollbacks::pending(&self.router.image(), evidence, &log.rollbacks);
            if planted!(LostSchemaIdReused) {
                rollbacks.clear();
            }
            let known = catalog.last_id();
            if !rollbacks.is_empty() {
                catalog.skip_other_history(rand::random());
            }
            let skipped = catalog.last_id();
            let Decision { records, outcome } = match self.decide(&change, catalog, deadline).await
            {
                Ok(decision) => decision,
                Err(refusal) => return Ok(Verdict(Err(refusal))),
            };
            if records.is_empty() {
                return Ok(Verdict(Ok(outcome)));
            }
            // Leave the rollbacks pending unless a new id was registered, because only such a
            // record makes the skip durable.
            if !matches!(outcome, ChangeOutcome::Registered { id, .. } if id > skipped) {
                rollbacks.clear();
            }
            match Box::pin(self.append(target, &records, &rollbacks, log.end, deadline)).await {
                Ok(()) => {
                    if !rollbacks.is_empty() {
                        tracing::warn!(
                            ?rollbacks,
                            "skipped schema ids {} to {skipped}, which lost schemas may have",
                            known + 1
                        );
                    }
                    return Ok(Verdict(Ok(outcome)));
                }
                // An earlier change whose caller gave up is still being committed.
                Err(NotServed::Failed(error)) if error.kind == ErrorKind::EndMoved => {
                    sleep(RETRY_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
        Err(busy().into())
    }
}
