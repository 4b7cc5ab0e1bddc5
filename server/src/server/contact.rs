//! Looks after the contact to the other nodes: says in the log whom it cannot reach, and keeps the cluster's
//! secret once everybody has proved it.

use super::secret::Unkept;
use crate::broker::Broker;
use std::time::Duration;
use tokio::time::{Instant, MissedTickBehavior, interval};

/// Between two looks.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Between two lines that say whom this node cannot reach.
const TELL_EVERY: Duration = Duration::from_mins(1);

/// Runs until it is dropped. `unkept` is the secret of a data directory that is older than the secret:
/// while its cluster is upgraded, known peers are heard without a proof.
pub(super) async fn watch(broker: Broker, mut unkept: Option<Unkept>) {
    let mut looks = interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Who is away at one look may only be starting.
    let mut missed = false;
    let mut told: Option<Instant> = None;
    loop {
        looks.tick().await;
        if let Some(secret) = unkept.take_if(|_| broker.cluster().peers_have_proved()) {
            broker.cluster().require_proof();
            match secret.keep() {
                Ok(()) => {
                    tracing::info!("every peer has proved the cluster's secret: now all must");
                }
                Err(error) => tracing::warn!(%error, "the next start will not ask for proofs"),
            }
        }
        let unreachable = broker.cluster().unreachable();
        let due = told.is_none_or(|told| told.elapsed() >= TELL_EVERY);
        if !unreachable.is_empty() && missed && due {
            tracing::warn!("cannot reach {}", unreachable.join("; nor "));
            told = Some(Instant::now());
        }
        missed = !unreachable.is_empty();
    }
}
