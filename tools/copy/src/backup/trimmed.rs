//! Finds the records of a backup that lie below the log start of the topic in the target. A restore
//! only appends, so it cannot put them back.

use super::reader::SavedLog;
use crate::error::{Error, ErrorKind};
use crate::text::first_names;
use crate::transfer::remote::RemoteCluster;
use crate::transfer::source::SourceTopic;
use client::PartitionId;
use protocol::api::InventoryTopic;
use protocol::guard::Verdict;
use std::ops::Range;

/// The saved offsets that a trim or retention has removed from one topic.
pub(super) struct Trimmed {
    topic: String,
    ranges: Vec<String>,
    /// Whether the backup has nothing that could be appended to the topic.
    is_only_difference: bool,
}

impl Trimmed {
    pub(super) async fn find(
        target: &RemoteCluster,
        source: &SourceTopic,
        logs: &[SavedLog<'_>],
        existing: Option<&InventoryTopic>,
    ) -> Result<Option<Self>, Error> {
        let Some(existing) = existing else { return Ok(None) };
        let saved: Vec<_> =
            logs.iter().map(|log| log.saved().log_start..log.saved().next).collect();
        let mut present = Vec::new();
        for (number, ends) in (0..).zip(&existing.partitions).take(saved.len()) {
            let ends = match ends {
                Some(ends) => *ends,
                // The partition had no leader in the inventory, so query its offsets instead of
                // assuming that it is complete.
                None => target.history(&source.name, PartitionId(number), false).await?.ends,
            };
            present.push(ends.log_start_offset..ends.high_watermark);
        }
        Ok(Self::between(existing.name.clone(), &saved, &present))
    }

    /// Compares the offsets of each partition in the backup and in the target.
    fn between(topic: String, saved: &[Range<u64>], present: &[Range<u64>]) -> Option<Self> {
        let mut ranges = Vec::new();
        let mut is_only_difference = saved.len() <= present.len();
        for (number, (saved, present)) in saved.iter().zip(present).enumerate() {
            is_only_difference &= present.end >= saved.end;
            let end = present.start.min(saved.end);
            if saved.start < end {
                ranges.push(format!("{} to {} of partition {number}", saved.start, end - 1));
            }
        }
        (!ranges.is_empty()).then_some(Self { topic, ranges, is_only_difference })
    }

    pub(super) fn warning(&self) -> String {
        format!("! {}; {}", self.problem(), self.remedy())
    }

    /// Judges a restore that names the original topic. Such a restore fails unless it can append
    /// some records.
    pub(super) fn verdict(&self) -> Verdict<Error> {
        if !self.is_only_difference {
            return Verdict::Safe;
        }
        Verdict::Loses(Error::new(ErrorKind::Conflict, self.problem()).hint(self.remedy()))
    }

    fn problem(&self) -> String {
        format!(
            "a trim or retention has removed offsets {} from topic {}, and a restore cannot put them back",
            first_names(&self.ranges),
            self.topic
        )
    }

    fn remedy(&self) -> String {
        format!("restore them beside it with --topic {} --as NEW", self.topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_is_refused_if_a_trim_keeps_all_missing_records_out() {
        for (present, expected) in [
            ([2..9, 0..5], None),
            ([0..4, 0..5], None),
            ([3..9, 0..5], Some(Verdict::Loses(()))),
            ([20..30, 0..5], Some(Verdict::Loses(()))),
            ([3..9, 0..4], Some(Verdict::Safe)),
        ] {
            let trimmed = Trimmed::between("t".to_owned(), &[2..9, 0..5], &present);
            assert_eq!(trimmed.map(|found| found.verdict().map(drop)), expected, "{present:?}");
        }
    }
}
