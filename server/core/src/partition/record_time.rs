//! The time from which a record's age is measured.

use super::plan::LoadedRead;
use super::{Partition, PartitionReadError};
use crate::memory::decompression;
use crate::tasks::blocking;
use protocol::api::Isolation;
use raft::Offset;
use storage::Log;

impl Partition {
    /// Returns the timestamp of the record at `offset`, corrected by what the log knows about its
    /// append time. Any replica can read it, and reads one batch.
    #[doc(hidden)]
    pub async fn record_time(&self, offset: u64) -> Result<Option<i64>, PartitionReadError> {
        let offsets = Offset::new(offset)..self.group.watermark().high_watermark;
        let read = LoadedRead { offsets, bytes_max: 1, stored: None };
        let stored = self.read_stored(read, Isolation::Uncommitted).await?;
        let Some(batch) = stored.batches.into_iter().next() else { return Ok(None) };
        let tier = self.tier().snapshot();
        let tiered_ms = tier.objects_from(offset).first().and_then(|object| object.appended_ms);
        let log = self.group.log().clone();
        let time = blocking(move || {
            let timestamp = decompression::decode(&batch).ok().and_then(|records| {
                Some(records.iter_from(offset.cast_signed()).next()?.ok()?.timestamp)
            });
            plausible_time(timestamp, tiered_ms.or_else(|| last_append_ms(&log, offset)))
        });
        time.await.map_err(|error| PartitionReadError::Broken(error.to_string()))
    }
}

/// Returns the time of the last append to the pack or segment that holds `offset`.
fn last_append_ms(log: &Log, offset: u64) -> Option<i64> {
    let packs = log.packs();
    let packs =
        packs.iter().flat_map(|packs| packs.packs()).map(|pack| (pack.end, pack.appended_ms));
    let (sealed, active) = log.segment_ends();
    let segments =
        sealed.into_iter().chain(active).map(|end| (end.marker.next_offset, end.appended_ms));
    packs.chain(segments).find(|(end, _)| end.get() > offset)?.1
}

/// A record is at least as old as the last append to its segment, whatever its producer claims.
/// There is no such bound in the other direction, because a new replica appends old records.
fn plausible_time(timestamp: Option<i64>, appended_by_ms: Option<i64>) -> Option<i64> {
    // Clients send -1 or 0 for a record without a timestamp.
    timestamp.filter(|ms| *ms > 0).into_iter().chain(appended_by_ms).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_future_timestamp_yields_to_the_append_time() {
        for (timestamp, appended_by_ms, expected) in [
            (Some(5), Some(9), Some(5)),
            (Some(50), Some(9), Some(9)),
            (Some(-1), Some(9), Some(9)),
            (Some(0), Some(9), Some(9)),
            (Some(5), None, Some(5)),
            (None, None, None),
        ] {
            assert_eq!(plausible_time(timestamp, appended_by_ms), expected, "{timestamp:?}");
        }
    }
}
