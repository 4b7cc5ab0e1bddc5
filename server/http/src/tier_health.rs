//! The part of the health report that is about tiered storage.
//!
//! It is not part of `Cluster::health_report`, because replicas must be balanced and brokers
//! stopped while a bucket is down.

use protocol::api::{HealthProblemKind, HealthReport};
use server_broker::{PartitionTierStatus, TierStatus};
use server_core::tier::MESSAGE_PREFIX;

/// The maximum number of problems of each kind that a report describes.
const DESCRIBED_MAX: usize = 5;

/// Reports unusable locations, failing uploads and unreadable offsets.
pub(crate) fn add_problems(health: &mut HealthReport, nodes: &[TierStatus]) {
    let mut unusable = Vec::new();
    let mut failing = Vec::new();
    let mut unreadable = Vec::new();
    for status in nodes {
        if let Some(error) = &status.error {
            unusable.push(format!("node {} cannot use the location: {error}", status.node));
        }
        for PartitionTierStatus { topic, partition, error, unreadable: ranges, .. } in
            &status.partitions
        {
            if let (Some(error), None) = (error, &status.error) {
                failing.push(format!("uploads of {topic}-{partition} fail: {error}"));
            }
            unreadable.extend(ranges.iter().map(|it| {
                format!(
                    "offsets {} to {} of {topic}-{partition} are unreadable: {}",
                    it.first_offset, it.last_offset, it.reason
                )
            }));
        }
    }
    for line in [unusable, failing, unreadable].into_iter().flat_map(abridge) {
        health.add_problem(HealthProblemKind::Tiering, format!("{MESSAGE_PREFIX}{line}"));
    }
}

fn abridge(mut lines: Vec<String>) -> Vec<String> {
    let omitted = lines.len().saturating_sub(DESCRIBED_MAX);
    lines.truncate(DESCRIBED_MAX);
    lines.extend((omitted > 0).then(|| format!("{omitted} more like this; see GET /v1/tiering")));
    lines
}
