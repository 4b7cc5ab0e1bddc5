//! Temporarily exhausts a node's file descriptors.
//!
//! Measured effect: descriptors withheld, replicas that stopped, and topics that could not be created.

use std::fs;
use std::io;
use std::sync::Arc;

use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};

use super::disk_full::heals;
use super::{Effect, Strike, Trouble};

/// The number of descriptors that remain available to the node.
const LEFT: u64 = 2;
/// The number of partitions created during the shortage. Each needs its own file.
const PARTITIONS: u32 = 12;

pub(super) async fn shortage(stage: &mut Strike) -> Result<Effect, Trouble> {
    let node = stage.a_node()?;
    let _claim = stage.claim(&[node]).await?;
    let cluster = Arc::clone(&stage.arena.cluster);
    let process = cluster.process(node).await?;
    let used = u64::try_from(fs::read_dir(format!("/proc/{process}/fd"))?.count())
        .map_err(io::Error::other)?;
    let topic = format!("descriptors-{}", stage.id);
    stage.begins(&[node], &[]);
    let before = limit(process, used + LEFT)?;
    let mut effect =
        Effect::default().with("descriptors_lacking", before.saturating_sub(used + LEFT));
    let made = cluster.admin.create_topic(&topic, PARTITIONS, cluster.nodes.len().min(3)).await;
    effect.add("topics_refused", u64::from(made.is_err()));
    stage.hold().await;
    let stopped = cluster.admin.broken(node).await.len();
    effect.add("replicas_stopped", u64::try_from(stopped).unwrap_or(u64::MAX));
    limit(process, before)?;
    heals(stage, &[node]).await?;
    let gone = cluster.admin.delete_topic(&topic).await;
    gone.map_err(|why| Trouble::Lasting(format!("{topic} cannot be deleted: {why}")))?;
    Ok(effect)
}

/// Sets a process's open file limit, and returns the previous limit.
fn limit(process: u32, files: u64) -> io::Result<u64> {
    let process = Pid::from_raw(process.cast_signed());
    let maximum = getrlimit(Resource::Nofile).maximum;
    let new = Rlimit { current: Some(files), maximum };
    let before = prlimit(process, Resource::Nofile, new)?;
    Ok(before.current.unwrap_or(u64::MAX))
}
