//! The part of the health report that is about tiered storage.
//!
//! It is not part of `Health::health_report`, because replicas must be balanced and brokers
//! stopped while a bucket is down.

use protocol::api::{HealthProblemKind, HealthReport};
use server_admin::TierStatus;
use server_core::tier::{MESSAGE_PREFIX, PartitionTierStatus};

/// The maximum number of problems of each kind that a report describes.
const DESCRIBED_MAX: usize = 5;

/// Reports unusable locations, failing uploads and deletions, and unreadable offsets. Warns of
/// records that only the location has.
pub(crate) fn add_problems(health: &mut HealthReport, nodes: &[TierStatus]) {
    let mut unusable = Vec::new();
    let mut failing = Vec::new();
    let mut unreadable = Vec::new();
    let mut undeleted = Vec::new();
    let mut stranded = Vec::new();
    for status in nodes {
        if let (Some(error), false) = (&status.deletion_error, status.is_unusable()) {
            undeleted.push(format!(
                "node {} cannot delete unused objects, and has left at least {} bytes: {error}",
                status.node, status.undeleted_bytes
            ));
        }
        stranded.extend(status.unknown_topics.iter().map(|directory| {
            format!(
                "the directory {directory} belongs to no topic of this cluster, or to no tiered \
                 partition, and is kept; `ottla backup list LOCATION` shows what it has"
            )
        }));
        let with_history = status.partitions.iter().filter(|it| it.abandoned_histories > 0);
        stranded.extend(with_history.map(|partition| {
            format!(
                "the location keeps records that {}-{} has lost in a recovery or with a snapshot; \
                 `ottla backup list LOCATION` shows them",
                partition.topic, partition.partition
            )
        }));
        if let Some(error) = &status.error {
            let effect = if status.is_unusable() { "cannot use the location: " } else { "" };
            unusable.push(format!("node {} {effect}{error}", status.node));
        }
        for PartitionTierStatus { topic, partition, error, unreadable: ranges, .. } in
            &status.partitions
        {
            if let (Some(error), false) = (error, status.is_unusable()) {
                failing.push(format!("uploads of {topic}-{partition} fail: {error}"));
            }
            unreadable.extend(ranges.iter().map(|range| {
                format!(
                    "offsets {} to {} of {topic}-{partition} are unreadable: {}",
                    range.first_offset, range.last_offset, range.reason
                )
            }));
        }
    }
    health.warnings.extend(abridge(stranded).iter().map(|line| format!("{MESSAGE_PREFIX}{line}")));
    for line in [unusable, failing, undeleted, unreadable].into_iter().flat_map(abridge) {
        health.add_problem(HealthProblemKind::Tiering, format!("{MESSAGE_PREFIX}{line}"));
    }
}

fn abridge(mut lines: Vec<String>) -> Vec<String> {
    let omitted = lines.len().saturating_sub(DESCRIBED_MAX);
    lines.truncate(DESCRIBED_MAX);
    lines.extend((omitted > 0).then(|| format!("{omitted} more like this; see GET /v1/tiering")));
    lines
}
