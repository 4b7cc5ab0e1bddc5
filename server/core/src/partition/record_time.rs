//! The time from which a record's age is measured.

use super::plan::LoadedRead;
use super::{Partition, PartitionReadError};
use crate::memory::decompression;
use crate::tasks::{blocking, boxed};
use protocol::api::Isolation;
use protocol::batch::record_timestamp;
use raft::Offset;
use storage::Log;

impl Partition {
    /// Returns the timestamp of the record at `offset`, corrected by what the log knows about its
    /// append time. Any replica can read it. It reads the batch only if the header is not enough.
    #[boxed]
    pub async fn record_time(&self, offset: u64) -> Result<Option<i64>, PartitionReadError> {
        let tier = self.tier().snapshot();
        let tiered_ms = tier.objects_from(offset).first().and_then(|object| object.appended_ms);
        let log = self.group.log().clone();
        let times = blocking(move || {
            (header_timestamp(&log, offset), tiered_ms.or_else(|| last_append_ms(&log, offset)))
        });
        let (timestamp, appended_by_ms) =
            times.await.map_err(|error| PartitionReadError::Broken(error.to_string()))?;
        if timestamp.is_some() {
            return Ok(plausible_time(timestamp, appended_by_ms));
        }
        let offsets = Offset::new(offset)..self.group.watermark().high_watermark;
        let read = LoadedRead { offsets, bytes_max: 1, stored: None };
        let stored = self.read_stored(read, Isolation::Uncommitted).await?;
        let Some(batch) = stored.batches.into_iter().next() else { return Ok(None) };
        let time = blocking(move || {
            let timestamp = decompression::decode(&batch).ok().and_then(|records| {
                Some(records.iter_from(offset.cast_signed()).next()?.ok()?.timestamp)
            });
            plausible_time(timestamp, appended_by_ms)
        });
        time.await.map_err(|error| PartitionReadError::Broken(error.to_string()))
    }
}

/// Returns the timestamp of the record at `offset`, if a local batch header determines it.
fn header_timestamp(log: &Log, offset: u64) -> Option<i64> {
    // A pack is read as a whole, so its headers cost as much as its records.
    if log.packs().is_some_and(|packs| offset < packs.end().get()) {
        return None;
    }
    let entry = log.batch_headers(Offset::new(offset), Offset::new(offset + 1), 1).ok()?.pop()?;
    record_timestamp(&entry.payload, offset.checked_sub(entry.header.base_offset.get())?)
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

/// Returns the earlier of the two times. A record is at least as old as the last append to its
/// segment, whatever its producer claims. There is no such bound in the other direction, because a
/// new replica appends old records.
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
