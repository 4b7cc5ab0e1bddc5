//! Checks that this node reaches the cluster's location, and finds the brokers that do not.
//!
//! A broker that cannot read the cluster's marker, because it has another location or its directory
//! is not mounted, neither uploads, evicts nor deletes anything. The same holds until it has proved
//! that its cluster [owns](super::ownership) the location.

use super::error::TieringError;
use super::fingerprint::NodeFingerprint;
use super::ownership::Ownership;
use super::{Tiering, check_interval};
use crate::controller::{has_tiered_topic, marker_path};
use raft::NodeId;
use serde::{Deserialize, Serialize};
use server_broker::routing::{NotServed, Serve, Target, declare_call, plain_messages};
use server_core::fan_out::join_all;
use server_core::metadata::METADATA_GROUP;
use server_core::tier::ObjectError;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// The number of failed checks after which a broker gives up its tiered leaderships. By then it
/// knows whether the others fail too.
const FAILURES_BEFORE_YIELD: u32 = 3;
const PEER_TIMEOUT: Duration = Duration::from_secs(1);

/// What this node knows about the location.
#[derive(Debug, Default)]
pub(super) struct LocationState {
    /// Whether this node may write and delete.
    pub(super) is_usable: bool,
    /// Why the last check has failed.
    pub(super) error: Option<String>,
    /// The number of checks in a row that have failed.
    failures: u32,
    /// The other brokers whose last check has failed.
    failing_peers: BTreeSet<NodeId>,
    pub(super) ownership: Ownership,
    pub(super) fingerprint: Option<NodeFingerprint>,
}

/// Asks a broker whether its last check of the location has failed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CheckLocation;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LocationCheck {
    has_failed: bool,
}

declare_call!(CheckLocation => LocationCheck, 156, Safe);

plain_messages!(CheckLocation, LocationCheck);

impl Serve<CheckLocation> for Tiering {
    async fn serve(
        &self,
        _: &Target,
        _: CheckLocation,
        _: Instant,
    ) -> Result<LocationCheck, NotServed> {
        Ok(LocationCheck { has_failed: self.location.lock().error.is_some() })
    }
}

impl Tiering {
    /// Checks that this node reaches the cluster's location now.
    pub(super) async fn check_location(&self) -> Result<(), TieringError> {
        let marker = marker_path(&self.router.image());
        match self.remote().check_exists(&marker).await {
            Ok(()) => Ok(()),
            Err(ObjectError::Missing) => Err(TieringError::WrongLocation { marker }),
            Err(error) => Err(TieringError::Unavailable(error)),
        }
    }

    pub(super) fn is_location_usable(&self) -> bool {
        self.location.lock().is_usable
    }

    /// Returns whether this node should hand its tiered partitions to brokers that can serve them.
    pub(crate) fn should_yield(&self) -> bool {
        self.location.lock().failures >= FAILURES_BEFORE_YIELD
    }

    /// Returns whether another broker is known to be unable to use the location.
    pub(crate) fn fails_on(&self, broker: NodeId) -> bool {
        self.location.lock().failing_peers.contains(&broker)
    }

    /// Keeps the state of the location current, however long an upload takes.
    pub(super) async fn watch_location(&self) {
        loop {
            let image = self.router.image();
            let is_needed = has_tiered_topic(&image);
            self.note_baseline().await;
            // The objects of topics that are no longer tiered must still be deleted.
            let is_used = is_needed || image.tier_location().number() > 0;
            drop(image);
            let checked = if is_used { self.check_ownership().await } else { Ok(false) };
            if matches!(checked, Ok(true)) {
                // Save the fingerprint now, so that any copy of the data directory that refers to
                // an object has it too.
                Box::pin(self.save_fingerprint()).await;
            }
            self.record_check(checked, is_needed);
            self.live.pause(check_interval).await;
        }
    }

    /// A failure is no error if no topic is tiered, because the location may have been abandoned.
    fn record_check(&self, checked: Result<bool, TieringError>, is_needed: bool) {
        let mut state = self.location.lock();
        state.is_usable = matches!(checked, Ok(true));
        let error = checked.err().filter(|_| is_needed).map(|error| error.to_string());
        state.failures = if error.is_some() { state.failures.saturating_add(1) } else { 0 };
        match (std::mem::replace(&mut state.error, error.clone()), error) {
            (None, Some(error)) => tracing::warn!(error, "the tier's location is unavailable"),
            (Some(_), None) => tracing::info!("the tier's location is available again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
    }

    pub(super) async fn watch_peers(&self) {
        loop {
            self.live.pause(check_interval).await;
            let image = self.router.image();
            let is_needed = has_tiered_topic(&image);
            let peers = image.brokers().map(|it| it.id).filter(|id| *id != self.router.id());
            let deadline = Instant::now() + PEER_TIMEOUT;
            let checks = peers.filter(|id| is_needed && self.cluster.liveness().is_alive(*id)).map(
                |id| async move {
                    let reply =
                        self.router.call_broker(id, METADATA_GROUP, CheckLocation, deadline).await;
                    matches!(reply, Ok(Ok(LocationCheck { has_failed: true }))).then_some(id)
                },
            );
            let failing = join_all(checks).await.into_iter().flatten().collect();
            self.location.lock().failing_peers = failing;
        }
    }
}
