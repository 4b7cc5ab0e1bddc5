//! Recovery of groups that lost their quorum permanently. One replica of each group continues
//! alone, and new replicas join it.
//!
//! Acknowledged records that only the other replicas had are lost. Recovery is therefore never
//! automatic: an operator reviews what would be kept, and confirms.
//!
//! ```text
//!   survey, inspect ── the facts ──► choice ── per group ──► plan ──► Recover, coordinators
//!   metadata, metadata_log ── the metadata itself, on a stopped node
//! ```

mod choice;
mod inspect;
mod metadata;
mod metadata_log;
mod plan;
mod survey;
#[cfg(test)]
mod tests;
mod wording;

pub(crate) use inspect::InspectReplicas;
pub use metadata::{MetadataRecovery, MetadataReport, check_rejoin, rejoin_metadata, unknown_logs};
pub(crate) use metadata_log::finish_replacement;
pub use metadata_log::record_recovery;

use super::Repairs;
use crate::census::MEASURE_TIMEOUT;
use crate::controller::RecreateCoordinators;
use crate::planner::placements;
use metadata_log::RECOVERIES_FILE;
use plan::Recovery;
use protocol::api::{RecoveryRequest, RecoveryView};
use raft::{GroupId, NodeId};
use serde_json::json;
use server_broker::cluster::Change;
use server_core::error::{Error, ErrorKind};
use server_core::metadata::Image;
use server_core::tasks::{blocking, boxed};
use survey::Scope;
use tokio::time::Instant;

impl Repairs {
    /// Plans a recovery, and changes nothing. It reads the affected logs for up to half of the time
    /// until `deadline`.
    #[boxed]
    pub async fn plan_recovery(
        &self,
        request: &RecoveryRequest,
        deadline: Instant,
    ) -> Result<Recovery, Error> {
        self.cluster.check_caught_up()?;
        let image = self.router.image();
        let lost: Vec<NodeId> = request.lost.iter().copied().map(NodeId).collect();
        let is_known = |broker: &&NodeId| {
            image.broker(**broker).is_some() || image.removed().any(|removed| removed == **broker)
        };
        if let Some(broker) = lost.iter().find(|broker| !is_known(broker)) {
            return Err(refusal(format!("there is no broker {broker}")));
        }
        if let Some(broker) = self.census.first_running(&lost).await {
            return Err(refusal(format!("broker {broker} is running, so it is not lost")));
        }
        let scope = Scope { image: &image, lost: &lost, named: named_source(&image, request)? };
        let findings = Box::pin(self.survey_groups(&scope, deadline)).await?;
        let snapshot = self.census.snapshot_with_logs(&image, MEASURE_TIMEOUT).await;
        plan::plan(&scope, &snapshot, request, &findings)
    }

    /// Carries out a plan that was just made.
    #[boxed]
    pub async fn apply_recovery(
        &self,
        plan: Recovery,
        deadline: Instant,
    ) -> Result<RecoveryView, Error> {
        let Recovery { survivors, recreated, report, reuses_offsets, .. } = plan;
        if let Some(loss) = report.dropped.first().filter(|_| !reuses_offsets) {
            return Err(refusal(format!(
                "{loss}; save its records with `ottla log dump`, and confirm with --reuse-offsets"
            )));
        }
        tracing::warn!(plan = ?report, "recovering replicas without their quorum, as requested");
        let dir = self.cluster.config().data.clone();
        let plan = json!(report);
        let ids = report.lost.clone();
        let lost = ids.iter().copied().map(NodeId).collect();
        // A full disk must not block a recovery. The plan was also logged above.
        if let Ok(Err(error)) = blocking(move || record_recovery(&dir, &ids, &plan)).await {
            tracing::error!("{RECOVERIES_FILE} cannot be written: {error}");
        }
        let mut result =
            Box::pin(self.cluster.change(Change::Recover { lost, survivors }, deadline)).await?;
        if !recreated.is_empty() {
            let created = Box::pin(self.cluster.call_controller(
                &*self.controller,
                RecreateCoordinators(recreated),
                deadline,
            ))
            .await?;
            result.revision = created.revision;
            result.groups.extend(created.groups);
        }
        self.cluster.await_propagation(result.revision, result.groups, deadline).await;
        Ok(report)
    }
}

/// Returns the group and the source that a request names, if it names any.
fn named_source(
    image: &Image,
    request: &RecoveryRequest,
) -> Result<Option<(GroupId, NodeId)>, Error> {
    let (name, source) = match (&request.partition, request.from) {
        (Some(name), Some(source)) => (name, NodeId(source)),
        (None, None) => return Ok(None),
        (Some(_), None) | (None, Some(_)) => {
            let message = "`partition` and `from` must be given together";
            return Err(Error::new(ErrorKind::InvalidRequest, message));
        }
    };
    let Some(placement) =
        placements(image).find(|placement| image.name_of(placement.group) == *name)
    else {
        return Err(refusal(format!("there is no partition or coordinator {name:?}")));
    };
    if !placement.replicas.contains(&source) {
        return Err(refusal(format!("broker {source} has no replica of {name}")));
    }
    if request.lost.contains(&source.0) || image.broker(source).is_none() {
        return Err(refusal(format!("broker {source} is lost, so {name} cannot continue from it")));
    }
    Ok(Some((placement.group, source)))
}

fn refusal(message: String) -> Error {
    Error::new(ErrorKind::PolicyViolation, message)
}
