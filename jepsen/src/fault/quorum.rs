//! Pauses a majority. The remaining nodes must report that they are not ready and that the cluster is unhealthy.
//!
//! Measured effect: processes paused, and nodes that reported the loss of quorum.

use std::time::Duration;

use super::{Effect, Strike, Trouble};
use crate::history::Promise;
use crate::timeouts::Patience;

/// How long a node may take to detect the loss of quorum. The server's own tests check the tighter bound of two seconds
/// on an idle machine.
const NOTICE_PATIENCE: Duration = Duration::from_secs(6);

pub(super) async fn lost(stage: &mut Strike) -> Result<Effect, Trouble> {
    let nodes = stage.shuffled();
    let (gone, left) = nodes.split_at(stage.cluster().minority() + 1);
    let _claim = stage.claim_alone(&nodes).await?;
    stage.begins(gone, &[]);
    let mut effect = Effect::default();
    for node in gone {
        stage.cluster().pause(*node).await?;
        effect.add("processes_stopped", 1);
    }
    let mut patience = Patience::of(NOTICE_PATIENCE);
    for node in left {
        let told = patience.until(async || {
            let admin = &stage.cluster().admin;
            match (admin.ready(*node).await, admin.healthy(*node).await) {
                (Err(_), Err(_)) => Ok(()),
                (Ok(()), _) => Err("reports that it is ready".to_owned()),
                (_, Ok(())) => Err("reports a healthy cluster".to_owned()),
            }
        });
        match told.await {
            Ok(()) => effect.add("nodes_told", 1),
            Err(why) => {
                let seen = format!("n{node} has no quorum but {why}");
                stage.broke(Promise::QuorumLossTold, seen);
            }
        }
    }
    stage.hold().await;
    for node in gone {
        stage.cluster().resume(*node).await?;
    }
    stage.until_whole().await?;
    Ok(effect)
}
