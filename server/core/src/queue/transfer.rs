//! The form in which backups and mirrors carry the progress of a queue in one partition. Backups
//! store it, so later releases must keep reading this version.

use super::progress::{CopySource, Extension, Progress, STATE_BYTES_MAX, Status};
use super::settings::QueueSettings;
use crate::error::{Error, ErrorKind};
use protocol::api::REJECT_REASON_BYTES_MAX;

const VERSION: u8 = 1;
/// The maximum size of an encoded progress.
pub const TRANSFER_BYTES_MAX: usize = STATE_BYTES_MAX;
/// The maximum length of a cause of death, which is a reason with a short prefix.
const CAUSE_BYTES_MAX: usize = REJECT_REASON_BYTES_MAX + 32;
/// The maximum of an offset or a total, which leaves room to add to it.
const NUMBER_MAX: u64 = 1 << 60;

impl Progress {
    pub fn export(&self) -> Vec<u8> {
        storage::codec::encode_versioned(VERSION, &(self, &self.extension))
    }

    /// Decodes and validates what [`Self::export`] has returned.
    pub fn import(bytes: &[u8]) -> Result<Self, Error> {
        let invalid = |reason: &dyn std::fmt::Display| {
            Error::new(ErrorKind::InvalidRequest, format!("not the progress of a queue: {reason}"))
        };
        if storage::codec::version_of(bytes) != VERSION {
            return Err(invalid(&"its format is unknown to this version"));
        }
        let (progress, extension): (Self, Extension) =
            storage::codec::decode(bytes).map_err(|error| invalid(&error))?;
        let progress = Self { extension, ..progress };
        let totals = progress.totals;
        let is_in_range = [progress.next, totals.acknowledged, totals.dead, totals.expired]
            .iter()
            .all(|it| *it <= NUMBER_MAX)
            && progress.extension.deaths.values().all(|death| death.cause.len() <= CAUSE_BYTES_MAX);
        if !is_in_range {
            return Err(invalid(&"a value is out of range"));
        }
        progress.check_invariants().map_err(|reason| invalid(&reason))?;
        Ok(progress)
    }

    /// Adapts the progress to a copy of its partition that ends at `end`. Later records count as
    /// unread.
    pub fn adapt_to_copy(&mut self, mut source: CopySource, end: u64, settings: &QueueSettings) {
        source.version = source.version.filter(|_| self.next <= end);
        self.next = self.next.min(end);
        self.unfinished.split_off(&end);
        self.set_failed(end..u64::MAX, None);
        self.extension.deaths.split_off(&end);
        self.extension.schedule.truncate(end);
        for record in self.unfinished.values_mut() {
            match record.status {
                Status::Waiting | Status::Delayed { .. } => continue,
                Status::Locked { .. } => record.interrupt(settings),
                // The copy of the dead-letter topic takes no other writes, so the record gets its
                // letter when it dies again.
                Status::Dying { .. } => {
                    self.totals.dead = self.totals.dead.saturating_sub(1);
                    record.interrupt(settings);
                }
            }
            source.interrupted += 1;
        }
        self.extension.copied_from = Some(source);
    }
}
