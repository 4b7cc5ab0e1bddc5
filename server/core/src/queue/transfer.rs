//! The form in which backups and mirrors carry the progress of a queue in one partition. Backups
//! store it, so later releases must keep reading each version.

use super::jobs::{Jobs, word_start};
use super::parked::Parked;
use super::progress::{CopySource, Extension, Progress, STATE_BYTES_MAX, Status};
use super::settings::QueueSettings;
use crate::error::{Error, ErrorKind};
use protocol::api::REJECT_REASON_BYTES_MAX;
use storage::codec::{decode, encode_versioned, version_of};

const VERSION: u8 = 1;
/// The version of a progress that has [`Jobs`]. Any other keeps the one that release 0.4.0 reads.
const JOBS_VERSION: u8 = 2;
/// The version of a progress that has parked jobs.
const PARKED_VERSION: u8 = 3;
/// The maximum size of an encoded progress.
pub const TRANSFER_BYTES_MAX: usize = STATE_BYTES_MAX;
/// The maximum length of a cause of death, which is a reason with a short prefix.
const CAUSE_BYTES_MAX: usize = REJECT_REASON_BYTES_MAX + 32;
/// The maximum of an offset or a total, which leaves room to add to it.
const NUMBER_MAX: u64 = 1 << 60;

impl Progress {
    pub fn export(&self) -> Vec<u8> {
        if self.has_parked() {
            encode_versioned(PARKED_VERSION, &(self, &self.extension, &self.jobs, &self.parked))
        } else if self.has_jobs() {
            encode_versioned(JOBS_VERSION, &(self, &self.extension, &self.jobs))
        } else {
            encode_versioned(VERSION, &(self, &self.extension))
        }
    }

    /// Returns whether the progress has a part that requires feature level 6.
    pub fn has_jobs(&self) -> bool {
        self.jobs != Jobs::default()
    }

    /// Returns whether the progress has parked jobs, which require feature level 9.
    pub fn has_parked(&self) -> bool {
        !self.parked.jobs.is_empty()
    }

    /// Returns whether it may have finished or cancelled a record at or after `offset`.
    pub fn may_skip_from(&self, offset: u64) -> bool {
        self.next > offset || self.has_jobs()
    }

    /// Decodes and validates what [`Self::export`] has returned.
    pub fn import(bytes: &[u8]) -> Result<Self, Error> {
        let invalid = |reason: &dyn std::fmt::Display| {
            Error::new(ErrorKind::InvalidRequest, format!("not the progress of a queue: {reason}"))
        };
        let with_jobs = |(base, extension, jobs)| (base, extension, jobs, Parked::default());
        let decoded: std::io::Result<(Self, Extension, Jobs, Parked)> = match version_of(bytes) {
            VERSION => decode(bytes).map(|(base, it)| with_jobs((base, it, Jobs::default()))),
            JOBS_VERSION => decode(bytes).map(with_jobs),
            PARKED_VERSION => decode(bytes),
            _ => return Err(invalid(&"its format is unknown to this version")),
        };
        let (progress, extension, jobs, parked) = decoded.map_err(|error| invalid(&error))?;
        if !parked.jobs.iter().all(|(offset, job)| job.is_record_at(*offset)) {
            return Err(invalid(&"a parked job is damaged"));
        }
        let progress = Self { extension, jobs, parked, ..progress };
        let totals = progress.totals;
        let is_in_range = [progress.next, totals.acknowledged, totals.dead, totals.expired]
            .iter()
            .all(|number| *number <= NUMBER_MAX)
            && progress
                .jobs
                .marks
                .0
                .keys()
                .all(|start| *start <= NUMBER_MAX && *start == word_start(*start))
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
        let lacks_marks = self.jobs.truncate(end);
        source.version = source.version.filter(|_| self.next <= end && !lacks_marks);
        self.next = self.next.min(end);
        self.unfinished.split_off(&end);
        self.set_failed(end..u64::MAX, None);
        self.extension.deaths.split_off(&end);
        self.extension.schedule.truncate(end);
        self.parked.truncate(end);
        for record in self.unfinished.values_mut() {
            match record.status {
                Status::Waiting | Status::Delayed { .. } => continue,
                Status::Locked { .. } => record.interrupt(settings),
                // Revive the record, because the copy of the dead-letter topic accepts no other
                // writes. The record gets its dead letter when it dies again.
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
