//! Checks whether the cluster's feature level allows a feature.

use super::Image;
use crate::error::{Error, ErrorKind};
use crate::history::rules::{LARGE_TOPICS_LEVEL, SMALL_TOPIC_PARTITIONS_MAX};
use crate::metadata::apply_limits::PARTITIONS_MAX;
use protocol::levels::FLOOR_LEVEL;

impl Image {
    /// Returns whether the cluster has finalized feature level `level` or a later one.
    pub fn has_level(&self, level: u32) -> bool {
        self.software().level >= level
    }

    /// Checks that the cluster has finalized feature level `level`, which `feature` needs.
    ///
    /// # Errors
    ///
    /// Returns a message for the user that names the feature and explains how to finish the
    /// upgrade.
    pub fn require_level(&self, level: u32, feature: &str) -> Result<(), Error> {
        if self.has_level(level) {
            return Ok(());
        }
        Err(Error::new(
            ErrorKind::PolicyViolation,
            format!(
                "{feature} requires feature level {level}, but the cluster is at level {}; upgrade all \
             brokers, then run `ottla cluster finalize`",
                self.software().level
            ),
        ))
    }

    pub(super) fn partitions_max(&self) -> u32 {
        if self.has_level(LARGE_TOPICS_LEVEL) { PARTITIONS_MAX } else { SMALL_TOPIC_PARTITIONS_MAX }
    }

    /// Checks that a topic may have this many partitions.
    pub fn check_partition_count(&self, partitions: u32) -> Result<(), Error> {
        if !(1..=PARTITIONS_MAX).contains(&partitions) {
            let message = format!("{partitions} partitions; 1 to {PARTITIONS_MAX} are allowed");
            return Err(Error::new(ErrorKind::InvalidSettings, message));
        }
        Ok(())
    }

    /// Returns whether the level is too low for this build to serve anything.
    pub fn is_below_floor(&self) -> bool {
        !self.has_level(FLOOR_LEVEL)
    }

    /// Fails with a retriable error while the level is too low for this build to serve anything.
    pub fn check_floor(&self) -> Result<(), Error> {
        if !self.is_below_floor() {
            return Ok(());
        }
        let message = if self.cluster().is_nil() {
            "this node has not joined a cluster yet".to_owned()
        } else {
            format!(
                "the cluster is at feature level {}, and serves once its upgrade is finalized: start \
                 all brokers with this version, and run `ottla cluster finalize`",
                self.software().level
            )
        };
        Err(Error::new(ErrorKind::NotReady, message))
    }
}
