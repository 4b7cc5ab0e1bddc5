//! Checks what the ends of a backup or a copy mean for transactions.
//!
//! Group offsets are read first, and the high watermarks after them. Each transaction that
//! committed one of these offsets therefore has all its records below the high watermarks. The
//! offsets are safe for a copy that shows every record of a committed transaction below them. The
//! cluster does not record which group a transaction committed offsets for, so one missing
//! transaction makes the offsets of all groups unsafe.

use super::log::{ClusterLog, History};
use super::remote::{CONCURRENT_REQUESTS_MAX, RemoteCluster, is_deleted};
use crate::error::Error;
use crate::held_back;
use crate::text::first_names;
use futures::{StreamExt, TryStreamExt, stream};
use planted::planted;
use protocol::api::HeldPartition;

/// The end of one partition of a backup or a copy.
#[derive(Debug, Clone)]
pub(crate) struct PartitionCut<L> {
    pub(crate) source: L,
    /// The offset below which the copy shows all records.
    pub(crate) stable_end: u64,
    /// The source's high watermark after the group offsets were read.
    pub(crate) source_end: u64,
}

/// What the user must know about the ends of all partitions.
#[derive(Debug)]
pub(crate) struct CutReport<L> {
    /// The partitions that lack output for which groups may have committed offsets.
    pub(crate) lacking_output: Vec<PartitionCut<L>>,
    /// Warnings about the offsets that open transactions keep out.
    pub(crate) left_out: Vec<String>,
    /// Warnings about transactions of which the copy may show a part.
    pub(crate) caveats: Vec<String>,
}

impl<L: ClusterLog> PartitionCut<L> {
    /// Returns whether the copy lacks output for which groups may have committed offsets.
    pub(crate) async fn lacks_output(&self) -> Result<bool, Error> {
        if self.stable_end >= self.source_end {
            return Ok(false);
        }
        let history = self.history().await?;
        Ok(history.is_some_and(|history| self.lacks_output_of(&history)))
    }

    /// Returns the history of the source, or `None` if it was deleted or cannot have transactions.
    async fn history(&self) -> Result<Option<History>, Error> {
        match self.source.history_with_decisions().await {
            Err(failure) if is_deleted(&failure) => Ok(None),
            history => history,
        }
    }

    fn lacks_output_of(&self, history: &History) -> bool {
        if planted!(OffsetsAheadOfOutput) {
            return false;
        }
        let commits_end = history.transactions.as_ref().map_or(u64::MAX, |it| it.commits_end);
        self.stable_end.max(history.ends.log_start_offset) < self.source_end.min(commits_end)
    }

    /// Returns the partition with the offsets that an open transaction keeps out of the copy, if
    /// any.
    fn held_back(&self, history: &History) -> Option<HeldPartition> {
        let (topic, partition) = self.source.topic_partition();
        let end = self.source_end.min(history.ends.high_watermark);
        let open_at = Some(history.last_stable_offset).filter(|offset| *offset < end);
        let offsets = open_at.unwrap_or(self.stable_end)..end;
        (self.stable_end < end).then(|| HeldPartition::new(topic.to_string(), partition.0, offsets))
    }
}

/// Checks the ends of all partitions, after their records were copied. An Ottla `source` names the
/// open transactions.
pub(crate) async fn check<L: ClusterLog>(
    source: Option<&RemoteCluster>,
    cuts: &[PartitionCut<L>],
) -> Result<CutReport<L>, Error> {
    let histories = stream::iter(cuts).map(|cut| async move {
        cut.history().await.map(|history| history.map(|history| (cut, history)))
    });
    let mut histories = histories.buffered(CONCURRENT_REQUESTS_MAX);
    let mut report =
        CutReport { lacking_output: Vec::new(), left_out: Vec::new(), caveats: Vec::new() };
    let mut held = Vec::new();
    let mut held_from = Vec::new();
    let mut with_later_commits = Vec::new();
    let mut with_commits = 0;
    while let Some(found) = histories.try_next().await? {
        let Some((cut, history)) = found else { continue };
        let name = cut.source.name();
        if cut.lacks_output_of(&history) {
            report.lacking_output.push(cut.clone());
        }
        if let Some(partition) = cut.held_back(&history) {
            held.push(partition);
            held_from.push(cut.stable_end);
        }
        let Some(transactions) = history.transactions else { continue };
        with_commits += usize::from(transactions.commits_end > 0);
        if transactions.commits_end <= cut.stable_end {
            continue;
        }
        // A transaction that began below the compaction point had ended when that point was chosen.
        let is_early =
            cut.stable_end < cut.source_end || cut.stable_end <= transactions.unmarked_below;
        if transactions.unmarked_below > 0 && is_early {
            report.caveats.push(describe_unmarked(&name, transactions.unmarked_below));
        }
        with_later_commits.push(name);
    }
    if let Some(source) = source {
        held_back::add_causes(source.client(), &mut held).await;
    }
    report.left_out = held
        .iter()
        .zip(held_from)
        .map(|(partition, from)| describe_left_out(partition, from))
        .collect();
    if with_commits > 1 && !with_later_commits.is_empty() {
        report.caveats.push(describe_split(&with_later_commits));
    }
    Ok(report)
}

fn describe_left_out(held: &HeldPartition, first: u64) -> String {
    let HeldPartition { topic, partition, .. } = held;
    let last = held.high_watermark.saturating_sub(1);
    let cause = held_back::describe_cause(held);
    let overlap =
        if first < held.last_stable_offset { ", and earlier ones overlap it" } else { "" };
    format!("{topic}-{partition}: offsets {first} to {last} are left out, because {cause}{overlap}")
}

/// Returns the warning for partitions that end before transactions of which other partitions may
/// have a part.
pub(crate) fn describe_split(partitions: &[String]) -> String {
    format!(
        "the cut is not consistent across partitions: transactions that are left out of {} may be present in other partitions",
        first_names(partitions)
    )
}

/// Returns the warning for a partition that may end within a transaction whose beginning is plain.
pub(crate) fn describe_unmarked(name: &str, unmarked_below: u64) -> String {
    format!(
        "{name} may show part of a transaction, because compaction or a discard has removed the boundaries below offset {unmarked_below}"
    )
}
