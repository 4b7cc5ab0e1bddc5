//! Finds the records of a backup that lie below the log start of the topic in the target. A restore
//! only appends, so it cannot put them back.

use super::reader::SavedLog;
use crate::error::{Error, ErrorKind};
use crate::text::first_names;
use protocol::api::InventoryTopic;

/// The saved offsets that a trim or retention has removed from one topic.
pub(super) struct Trimmed {
    topic: String,
    ranges: Vec<String>,
    /// Whether the backup has nothing that could be appended to the topic.
    pub(super) is_only_difference: bool,
}

impl Trimmed {
    pub(super) fn find(logs: &[SavedLog<'_>], existing: &InventoryTopic) -> Option<Self> {
        let mut ranges = Vec::new();
        let mut is_only_difference = logs.len() <= existing.partitions.len();
        for (number, (log, ends)) in logs.iter().zip(&existing.partitions).enumerate() {
            let saved = log.saved();
            is_only_difference &= ends.is_some_and(|ends| ends.high_watermark >= saved.next);
            let end = ends.map_or(0, |ends| ends.log_start_offset).min(saved.next);
            if saved.log_start < end {
                ranges.push(format!("{} to {} of partition {number}", saved.log_start, end - 1));
            }
        }
        let topic = existing.name.clone();
        (!ranges.is_empty()).then_some(Self { topic, ranges, is_only_difference })
    }

    pub(super) fn warning(&self) -> String {
        format!("! {}; {}", self.problem(), self.remedy())
    }

    pub(super) fn refusal(&self) -> Error {
        Error::new(ErrorKind::Conflict, self.problem()).hint(self.remedy())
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
