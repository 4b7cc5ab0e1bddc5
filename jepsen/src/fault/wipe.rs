//! Restarts a node with an empty disk under its old id.
//!
//! The node may have acknowledged data that it no longer has, so the cluster must reject it. Its data is restored
//! afterwards. Measured effect: rejections.

use std::fs;
use std::time::Duration;

use super::{Effect, Strike, Trouble};

/// How long a rejected node may take to exit.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(20);

pub(super) async fn strike(stage: &mut Strike) -> Result<Effect, Trouble> {
    let node = stage.a_node()?;
    let _claim = stage.claim(&[node]).await?;
    let cluster = std::sync::Arc::clone(&stage.arena.cluster);
    let data = &cluster.node(node).site.data;
    let aside = data.with_extension("aside");
    stage.begins(&[node], &[]);
    cluster.kill(node).await?;
    fs::rename(data, &aside)?;
    cluster.start(node).await?;
    let refused = cluster.ends_within(node, REFUSAL_PATIENCE).await;
    cluster.kill(node).await?;
    fs::remove_dir_all(data)?;
    fs::rename(&aside, data)?;
    // Make the renames durable, or a later power cut would lose the node's data because of the harness.
    rustix::fs::syncfs(fs::File::open(data)?).map_err(std::io::Error::from)?;
    if !refused {
        cluster.start(node).await?;
        let why = "a node with a wiped disk was not rejected under its old id";
        return Err(Trouble::Lasting(why.to_owned()));
    }
    stage.revive(&[node]).await?;
    Ok(Effect::default().with("refusals", 1))
}
