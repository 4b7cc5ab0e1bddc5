//! Checks whether the cluster's feature level allows a feature.

use super::Image;
use crate::error::{Error, ErrorKind};
use crate::metadata::apply_limits::{PARTITIONS_MAX, SMALL_TOPIC_PARTITIONS_MAX};
use protocol::levels::{COPIES_LEVEL, LARGE_TOPICS_LEVEL};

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
        if partitions > SMALL_TOPIC_PARTITIONS_MAX {
            let feature = format!("a topic with more than {SMALL_TOPIC_PARTITIONS_MAX} partitions");
            self.require_level(LARGE_TOPICS_LEVEL, &feature)?;
        }
        Ok(())
    }

    /// Checks that the cluster supports origins and the bulk requests of backups and mirrors.
    pub fn require_copies(&self) -> Result<(), Error> {
        let result = self.require_level(COPIES_LEVEL, "this request");
        result.map_err(|message| Error::new(ErrorKind::PolicyViolation, message))
    }
}
