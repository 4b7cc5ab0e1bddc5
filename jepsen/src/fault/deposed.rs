//! Reconnects a deposed leader, which still believes it leads, to voters that have just restarted. The voters must have
//! persisted their votes for its successor.
//!
//! Measured effect: terms advanced, processes killed and packets dropped.

use super::{Effect, Strike, Trouble};
use crate::environment::{Host, Layer};

pub(super) async fn returns(stage: &mut Strike) -> Result<Effect, Trouble> {
    let nodes: Vec<u8> = stage.cluster().ids().collect();
    let (key, leader, term) = stage.a_led_partition().await?;
    let _claim = stage.claim_alone(&nodes).await?;
    let others: Vec<u8> = nodes.iter().copied().filter(|node| *node != leader).collect();
    let pairs: Vec<_> = others
        .iter()
        .map(|other| (Host::Node(leader), Host::Node(*other)))
        .flat_map(|(leader, other)| [(leader, other), (other, leader)])
        .collect();
    stage.begins(&nodes, &[key]);
    let before = stage.cluster().links.traffic(&pairs);
    stage.impose(&pairs, Layer::CUT);
    let mut effect = Effect::default().with("terms_advanced", stage.terms_since(key, term).await);
    // Let the successor acknowledge writes that the deposed leader does not have.
    stage.hold().await;
    for other in &others {
        stage.cluster().kill(*other).await?;
        effect.add("processes_killed", 1);
    }
    let after = stage.cluster().links.traffic(&pairs);
    effect.add("packets_dropped", after.dropped - before.dropped);
    stage.lift();
    stage.revive(&others).await?;
    Ok(effect)
}
