//! Temporarily exhausts a node's file descriptors.
//!
//! Measured effect: descriptors withheld, replicas that stopped, and topics that could not be
//! created.

use std::fs;
use std::io;
use std::sync::Arc;

use super::disk_full::check_self_heals;
use super::{Effect, FaultInjection, InjectionError};
use crate::linux::set_file_limit;

/// The number of descriptors that remain available to the node.
const SPARE_DESCRIPTORS: u64 = 2;
/// The number of partitions created during the shortage. Each needs its own file.
const PARTITIONS: u32 = 12;

pub(super) async fn shortage(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let node = fault.pick_node()?;
    let _claim = fault.claim(&[node]).await?;
    let cluster = Arc::clone(&fault.context.cluster);
    let pid = cluster.process(node).await?;
    let used = u64::try_from(fs::read_dir(format!("/proc/{pid}/fd"))?.count())
        .map_err(io::Error::other)?;
    let topic = format!("descriptors-{}", fault.id);
    fault.record_start(&[node], &[]);
    let before = set_file_limit(pid, used + SPARE_DESCRIPTORS)?;
    let mut effect = Effect::default()
        .with("descriptors_lacking", before.saturating_sub(used + SPARE_DESCRIPTORS));
    let created = cluster.admin.create_topic(&topic, PARTITIONS, cluster.nodes.len().min(3)).await;
    effect.add("topics_refused", u64::from(created.is_err()));
    fault.hold().await;
    let stopped = cluster.admin.stopped_replicas(node).await.len();
    effect.add("replicas_stopped", u64::try_from(stopped).unwrap_or(u64::MAX));
    set_file_limit(pid, before)?;
    check_self_heals(fault, &[node]).await?;
    let deleted = cluster.admin.delete_topic(&topic).await;
    deleted.map_err(|reason| {
        InjectionError::Lasting(format!("{topic} cannot be deleted: {reason}"))
    })?;
    Ok(effect)
}
