//! Restarts a node with an empty disk under its old id.
//!
//! The node may have acknowledged data that it no longer has, so the cluster must reject it. Its
//! data is restored afterwards. Measured effect: rejections.

use std::fs;
use std::time::Duration;

use super::{Effect, FaultInjection, InjectionError};

/// How long a rejected node may take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) async fn inject(fault: &mut FaultInjection) -> Result<Effect, InjectionError> {
    let node = fault.pick_node()?;
    let _claim = fault.claim(&[node]).await?;
    let cluster = std::sync::Arc::clone(&fault.context.cluster);
    let data = &cluster.node(node).site.data;
    let backup = data.with_extension("aside");
    fault.record_start(&[node], &[]);
    cluster.kill(node).await?;
    fs::rename(data, &backup)?;
    cluster.start(node).await?;
    let rejected = cluster.exits_within(node, EXIT_TIMEOUT).await;
    cluster.kill(node).await?;
    fs::remove_dir_all(data)?;
    fs::rename(&backup, data)?;
    // Make the renames durable, or a later power cut would lose the node's data because of the
    // harness.
    crate::linux::sync_filesystem(&fs::File::open(data)?)?;
    if !rejected {
        cluster.start(node).await?;
        let reason = "a node with a wiped disk was not rejected under its old id";
        return Err(InjectionError::Lasting(reason.to_owned()));
    }
    fault.restart(&[node]).await?;
    Ok(Effect::default().with("refusals", 1))
}
