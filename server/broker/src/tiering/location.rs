//! Checks that this node reaches the cluster's location.
//!
//! A broker that cannot read the cluster's marker, because it has another location or its directory
//! is not mounted, neither uploads, evicts nor deletes anything.

use super::Tiering;
use super::error::TieringError;
use crate::cluster::{has_tiered_topic, marker_path};
use server_core::tier::ObjectError;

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

    /// Keeps `location_error` current for the lifetime of the broker, however long an upload takes.
    pub(super) async fn watch_location(&self) {
        loop {
            let is_needed = has_tiered_topic(&self.router.image());
            let error = if is_needed { self.check_location().await.err() } else { None };
            let error = error.map(|error| error.to_string());
            let previous = std::mem::replace(&mut *self.location_error.lock(), error.clone());
            match (previous, error) {
                (None, Some(error)) => tracing::warn!(error, "the tier's location is unavailable"),
                (Some(_), None) => tracing::info!("the tier's location is available again"),
                (None, None) | (Some(_), Some(_)) => {}
            }
            self.live.pause(super::check_interval).await;
        }
    }
}
