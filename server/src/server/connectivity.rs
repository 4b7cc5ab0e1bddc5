//! Monitors connectivity to the other nodes. Logs the unreachable ones, and persists the cluster secret once every peer
//! has proved that it knows the secret.

use super::secret::UnsavedSecret;
use crate::broker::Broker;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// The interval between connectivity checks.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The minimum interval between warnings about unreachable nodes.
const TELL_EVERY: Duration = Duration::from_mins(1);

/// Monitors the peers until the future is dropped. `unkept` is the secret to be saved in a data directory that predates
/// cluster secrets.
pub(super) async fn watch(broker: Broker, mut unkept: Option<UnsavedSecret>) {
    let mut looks = interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Warn only after two consecutive checks, because a peer that misses one may just be starting.
    let mut missed = false;
    let mut told: Option<Instant> = None;
    loop {
        looks.tick().await;
        if let Some(secret) = unkept.take_if(|_| broker.cluster().peers_have_proved()) {
            match secret.keep() {
                Ok(()) => {
                    tracing::info!("every peer has proved the cluster secret; it is now saved");
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot save the cluster secret in the data directory");
                }
            }
        }
        let unreachable = broker.cluster().unreachable();
        let due = told.is_none_or(|told| told.elapsed() >= TELL_EVERY);
        if !unreachable.is_empty() && missed && due {
            tracing::warn!("cannot reach {}", unreachable.join("; cannot reach "));
            told = Some(Instant::now());
        }
        missed = !unreachable.is_empty();
    }
}
