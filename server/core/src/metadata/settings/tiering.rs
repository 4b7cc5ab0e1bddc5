//! The topic settings of tiered storage, with Kafka's rules for combining and changing them.

use super::table::{
    AS_TOTAL, CLEANUP_POLICY, LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS, REMOTE_COPY_DISABLE,
    REMOTE_DELETE_ON_DISABLE, REMOTE_STORAGE_ENABLE, RETENTION_BYTES, RETENTION_MS,
};
use super::{Settings, SettingsTextView};
use crate::error::{Error, ErrorKind};
use crate::retention::Retention;
use crate::tier::TierPolicy;

impl Settings {
    /// Returns whether the topic's old records are kept in the tier's location.
    pub fn is_tiered(&self) -> bool {
        self.values.is_tiered
    }

    /// Returns how the topic is tiered, or `None` if it is not.
    pub fn tier_policy(&self) -> Option<TierPolicy> {
        let texts = SettingsTextView(&self.overrides);
        let retention = self.retention();
        let local =
            |name, total| if texts.text(name) == AS_TOTAL { total } else { texts.limit(name) };
        self.is_tiered().then(|| TierPolicy {
            retention,
            local_retention: Retention {
                ms: local(LOCAL_RETENTION_MS, retention.ms),
                bytes: local(LOCAL_RETENTION_BYTES, retention.bytes),
            },
            uploads: texts.text(REMOTE_COPY_DISABLE) != "true",
            segment_ms: self.roll().ms.unwrap_or(u64::MAX),
        })
    }

    /// Returns whether the cleanup policy allows tiering.
    pub fn can_be_tiered(&self) -> bool {
        self.values.cleaning.is_none()
    }

    pub(super) fn check_tiering(&self) -> Result<(), Error> {
        let Some(TierPolicy { retention, local_retention, uploads, .. }) = self.tier_policy()
        else {
            return Ok(());
        };
        if !self.can_be_tiered() {
            return invalid(format!(
                "{REMOTE_STORAGE_ENABLE}=true cannot be combined with compact in {CLEANUP_POLICY}"
            ));
        }
        for (local_name, local, total_name, total) in [
            (LOCAL_RETENTION_MS, local_retention.ms, RETENTION_MS, retention.ms),
            (LOCAL_RETENTION_BYTES, local_retention.bytes, RETENTION_BYTES, retention.bytes),
        ] {
            if let Some(total) = total.filter(|total| local.is_none_or(|local| local > *total)) {
                return invalid(format!("{local_name} must not exceed {total_name}={total}"));
            }
            if !uploads && local != total {
                return invalid(format!(
                    "{REMOTE_COPY_DISABLE}=true keeps new records on the disks, so {local_name} must be {AS_TOTAL} or equal {total_name}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that these settings may replace `current`.
    pub fn check_replacement_of(&self, current: &Self) -> Result<(), Error> {
        let may_delete = SettingsTextView(&self.overrides).text(REMOTE_DELETE_ON_DISABLE) == "true";
        if self.is_tiered() || !current.is_tiered() || may_delete {
            return Ok(());
        }
        invalid(format!(
            "disabling {REMOTE_STORAGE_ENABLE} deletes the records that only the bucket has; confirm it with \
             {REMOTE_DELETE_ON_DISABLE}=true, or only stop the uploads with {REMOTE_COPY_DISABLE}=true"
        ))
    }
}

fn invalid(message: String) -> Result<(), Error> {
    Err(Error::new(ErrorKind::InvalidSettings, message))
}
