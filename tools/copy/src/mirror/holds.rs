//! Keeps the default retention of both clusters from removing what a mirror needs. The source holds
//! the records that are not copied yet, and the target holds those that the source still has.
//!
//! A hold matters only for records that are at least a day old, so a stale one costs nothing. A
//! failed renewal loses no record either, and is only a warning.

use super::engine::Mirror;
use super::sync::{CopiedEnds, copied_ends};
use crate::error::Error;
use crate::transfer::remote::RemoteCluster;
use crate::transfer::source::SourceTopic;
use client::{Call, PartitionId};
use protocol::api::{HeldOffsets, InventoryTopic, MirrorHolds, MirrorSide};
use protocol::levels::HOLDS_LEVEL;
use reqwest::Method;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The interval between renewals. Each is an entry in the metadata of both clusters.
const RENEWAL_INTERVAL: Duration = Duration::from_mins(10);
/// The interval at which a mirror looks for topics without a hold, and repeats a failed renewal.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of topics in one request.
const TOPICS_MAX: usize = 500;

/// Renews the holds for as long as a mirror runs.
pub(super) async fn keep_renewing(mirror: &Mirror<'_>) -> ! {
    let mut held: Vec<Uuid> = Vec::new();
    let mut renewed_at = Instant::now();
    loop {
        sleep(CHECK_INTERVAL).await;
        let topics: Vec<Uuid> = copied_ends(mirror).into_values().map(|(id, _)| id).collect();
        let is_due = topics != held || renewed_at.elapsed() >= RENEWAL_INTERVAL;
        if is_due && renew(mirror).await {
            (held, renewed_at) = (topics, Instant::now());
        }
    }
}

/// Renews the holds on the topics that are being copied, and returns whether that has succeeded.
pub(super) async fn renew(mirror: &Mirror<'_>) -> bool {
    let copies = copied_ends(mirror);
    let Some(source) = mirror.source.ottla().filter(|_| !copies.is_empty()) else { return true };
    let target = mirror.session.target();
    let in_source = async {
        let ends = copies.iter().map(|(id, (_, ends))| (*id, ends.clone()));
        store(source, (MirrorSide::Source, target), ends.collect()).await
    };
    let in_target = async {
        store(target, (MirrorSide::Target, source), kept_by(source, &copies).await?).await
    };
    let (in_source, in_target) = tokio::join!(Box::pin(in_source), Box::pin(in_target));
    for (cluster, result) in [("source", &in_source), ("target", &in_target)] {
        if let Err(failure) = result {
            mirror.warn_once(&format!("the holds in the {cluster} are not renewed: {failure}"));
        }
    }
    in_source.is_ok() && in_target.is_ok()
}

/// Deletes the hold in the source of a promoted topic.
pub(super) async fn release(
    source: &RemoteCluster,
    target: Uuid,
    topic: &str,
) -> Result<(), Error> {
    let call = Call::new(Method::DELETE, format!("/v1/topics/{topic}/holds/{target}")).repeatable();
    match source.client().call(&call).await {
        Ok(_) | Err(client::Error::Refused { status: 404, .. }) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Returns the offsets from which the source keeps its records, by the id of each copy.
async fn kept_by(source: &RemoteCluster, copies: &CopiedEnds) -> Result<Positions, Error> {
    let mut kept = Vec::new();
    for topic in source.inventory().await?.topics {
        let Some((copy, ends)) = copies.get(&topic.id) else { continue };
        let mut offsets = Box::pin(first_kept(source, topic)).await?;
        // The copy gets added partitions a moment later.
        offsets.truncate(ends.len());
        kept.push((*copy, offsets));
    }
    Ok(kept)
}

async fn first_kept(source: &RemoteCluster, topic: InventoryTopic) -> Result<Vec<u64>, Error> {
    let topic = SourceTopic::from_inventory(source.cluster_id(), topic)?;
    let mut offsets = Vec::new();
    for (number, ends) in (0..).zip(&topic.partitions) {
        offsets.push(match ends {
            // Without retention, the source removes only tombstones that a reader may need.
            Some(_) if topic.settings().is_compacted_only() => {
                let history = source.history(&topic.name, PartitionId(number), false).await?;
                history.compaction_decided.tombstones_removed_below
            }
            Some(ends) => ends.log_start_offset,
            None => 0,
        });
    }
    Ok(offsets)
}

/// The offsets of some topics, each with the id of the topic.
type Positions = Vec<(Uuid, Vec<u64>)>;

/// Stores holds in a cluster, unless its feature level has none.
async fn store(
    cluster: &RemoteCluster,
    (side, other): (MirrorSide, &RemoteCluster),
    positions: Positions,
) -> Result<(), Error> {
    let client = cluster.client();
    if client.cluster().await?.feature_level < HOLDS_LEVEL {
        return Ok(());
    }
    for chunk in positions.chunks(TOPICS_MAX) {
        let topics =
            chunk.iter().cloned().map(|(topic_id, offsets)| HeldOffsets { topic_id, offsets });
        let holds = MirrorHolds { side, cluster_id: other.cluster_id(), topics: topics.collect() };
        client.call(&Call::new(Method::PUT, "/v1/mirrors/holds").json(&holds).repeatable()).await?;
    }
    Ok(())
}
