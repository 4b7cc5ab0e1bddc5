//! Monitors connectivity to the other nodes. Logs the unreachable ones, and persists the cluster
//! secret once every peer has proved that it knows the secret.

use super::secret::UnsavedSecret;
use server_admin::Broker;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// The interval between connectivity checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum interval between warnings about unreachable nodes.
const WARN_INTERVAL: Duration = Duration::from_mins(1);

/// Monitors the peers until the future is dropped. `unsaved` is the secret to be saved in a data
/// directory that predates cluster secrets. `suspicion` is a likely reason for peers to reject this
/// node's secret.
pub(super) async fn watch(
    broker: Broker,
    mut unsaved: Option<UnsavedSecret>,
    mut suspicion: Option<String>,
) {
    let mut ticker = interval(CHECK_INTERVAL);
    ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Warn only after two consecutive checks, because a peer that misses one may just be starting.
    let mut was_unreachable = false;
    let mut warned_at: Option<Instant> = None;
    loop {
        ticker.tick().await;
        if let Some(secret) = unsaved.take_if(|_| broker.membership().all_peers_authenticated()) {
            match storage::wait_for_disk(|| secret.save()) {
                Ok(()) => {
                    tracing::info!("every peer has proved the cluster secret; it is now saved");
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot save the cluster secret in the data directory");
                }
            }
        }
        let unreachable = broker.membership().unreachable();
        if let Some(suspicion) = suspicion.take_if(|_| broker.membership().is_secret_refused()) {
            tracing::error!("other nodes reject this node, probably because {suspicion}");
        }
        let is_warning_due = warned_at.is_none_or(|warned_at| warned_at.elapsed() >= WARN_INTERVAL);
        if !unreachable.is_empty() && was_unreachable && is_warning_due {
            tracing::warn!("cannot reach {}", unreachable.join("; cannot reach "));
            warned_at = Some(Instant::now());
        }
        was_unreachable = !unreachable.is_empty();
    }
}
