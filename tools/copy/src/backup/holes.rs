//! Finds records of a backup that the original topic has lost to damage, or to the discard of
//! damage. Its ends and leader epochs do not show such a loss.

use super::reader::SavedLog;
use crate::error::Error;
use crate::transfer::log::{Log, RemoteLog};
use crate::transfer::remote::RemoteCluster;
use crate::transfer::source::SourceTopic;
use crate::transfer::tiering::{cannot_fill, check_no_gaps};
use protocol::api::HealthProblemKind;

/// Returns false only if the cluster reports that no replica is damaged.
pub(super) async fn may_have_damage(cluster: &RemoteCluster) -> bool {
    let Ok(health) = cluster.client().health_report().await else { return true };
    health.problems.iter().any(|problem| {
        matches!(problem.kind, HealthProblemKind::BrokenReplica | HealthProblemKind::LostEntries)
    })
}

/// Fails if the original topic lacks a saved record in the middle of a partition. It reads only
/// the offsets that may have such a hole.
pub(super) async fn check(
    cluster: &RemoteCluster,
    source: &SourceTopic,
    logs: &[SavedLog<'_>],
    may_have_damage: bool,
) -> Result<(), Error> {
    for (original, log) in RemoteLog::all(cluster, source).iter().zip(logs) {
        let (saved, history) = (log.saved(), original.history().await?);
        let saved_end = saved.stable_end().min(log.ends().high_watermark);
        // A discard raises this offset, because it may remove the markers of transactions.
        let unmarked_below = history.transactions.as_ref().map_or(0, |now| now.unmarked_below);
        let was_unmarked_below = saved.transactions.as_ref().map_or(0, |then| then.unmarked_below);
        let compacted_below = history.compaction_decided.compacted_below;
        let end = if may_have_damage {
            saved_end
        } else if unmarked_below > was_unmarked_below.max(compacted_below) {
            saved_end.min(unmarked_below)
        } else {
            continue;
        };
        check_no_gaps(source, log, original, end).await.map_err(|failure| {
            let Some(lost) = failure.lost_offsets() else { return failure };
            let problem =
                format!("has lost offsets {} to {}", lost.start, lost.end.saturating_sub(1));
            cannot_fill(source, log, &problem)
        })?;
    }
    Ok(())
}
