//! Reads partitions in order until a response is full, with no more reads in flight than are likely
//! to fit into it.

use crate::replicas::Fetched;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use server_core::memory::ReadMemory;

/// The maximum number of partitions that one request reads concurrently.
pub(crate) const CONCURRENT_READS_MAX: usize = 8;

/// The reads of one response.
pub(crate) struct Gather<'a, F: Future> {
    memory: &'a ReadMemory,
    running: FuturesOrdered<F>,
    /// The remainder of the size limit.
    room: usize,
    /// The remainder of the limit on records.
    records_left: u64,
    /// The size of the largest result, once there is one.
    largest: Option<usize>,
}

impl<'a, F: Future> Gather<'a, F> {
    pub(crate) fn new(memory: &'a ReadMemory, bytes_max: usize, records_max: u64) -> Self {
        let (room, records_left) = (bytes_max.max(1), records_max.max(1));
        Self { memory, running: FuturesOrdered::new(), room, records_left, largest: None }
    }

    /// Returns the next result, or `None` if the response is complete. `start` receives the
    /// remaining size, and returns the read of the next partition.
    pub(crate) async fn next(
        &mut self,
        mut start: impl FnMut(usize) -> Option<F>,
    ) -> Option<F::Output> {
        if self.room == 0 || self.records_left == 0 {
            return None;
        }
        let width = width(self.room, self.largest, self.memory.is_short());
        while self.running.len() < width
            && let Some(read) = start(self.room)
        {
            self.running.push_back(read);
        }
        let has_records = *self.largest.get_or_insert(0) > 0;
        tokio::select! {
            biased;
            result = self.running.next() => result,
            () = self.memory.contended(), if has_records => None,
        }
    }

    /// Counts a result. Holes do not count, or the request could wait for records without having
    /// read every partition.
    pub(crate) fn add(&mut self, fetched: &Fetched) {
        let filled = fetched.batches.iter().filter(|batch| batch.record_count() > 0);
        let bytes = filled.map(|batch| batch.bytes().len()).sum();
        self.room = self.room.saturating_sub(bytes);
        self.records_left = self.records_left.saturating_sub(records_min(fetched));
        self.largest = self.largest.max(Some(bytes));
    }
}

/// Returns a lower bound on the requested records of a result, from the headers of its batches.
fn records_min(fetched: &Fetched) -> u64 {
    let records = fetched.batches.iter().map(|batch| {
        let skipped = fetched.from.saturating_sub(batch.base_offset().cast_unsigned());
        u64::from(batch.record_count()).saturating_sub(skipped)
    });
    records.sum()
}

/// Returns the number of reads to keep in flight. A result holds its memory while it waits for the
/// earlier ones, so a shortage allows only one.
fn width(room: usize, largest: Option<usize>, is_short: bool) -> usize {
    match largest {
        Some(0) if !is_short => CONCURRENT_READS_MAX,
        Some(bytes) if !is_short => (room / bytes).clamp(1, CONCURRENT_READS_MAX),
        Some(_) | None => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reads_that_are_likely_to_fit_are_started() {
        for (largest, is_short, expected) in [
            (None, false, 1),
            (Some(0), false, 8),
            (Some(10), false, 8),
            (Some(300), false, 3),
            (Some(5000), false, 1),
            (Some(10), true, 1),
        ] {
            assert_eq!(width(1000, largest, is_short), expected, "{largest:?}");
        }
    }

    #[tokio::test]
    async fn no_partition_is_read_once_the_limit_on_records_is_reached() {
        use protocol::batch::{Compression, Record, RecordBatch};
        use server_core::config::Config;
        use server_core::memory::{MemoryBudgets, NodeMemory};
        use server_core::partition::LogEnds;

        let memory = NodeMemory::new(MemoryBudgets::of(&Config::default()).unwrap());
        let tail =
            LogEnds { log_start: 0, high_watermark: 12, leader: raft::NodeId(1), leader_epoch: 1 };
        let batch = RecordBatch::build(&vec![Record::default(); 12], Compression::None);
        for (from, expected) in [(0, 1), (2, 1), (3, 2)] {
            let fetched = Fetched { from, batches: vec![batch.clone()], tail };
            let mut gather = Gather::new(&memory.reads, 1 << 20, 10);
            let mut results = 0;
            while let Some(found) = gather.next(|_| Some(std::future::ready(&fetched))).await {
                gather.add(found);
                results += 1;
            }
            assert_eq!(results, expected, "from {from}");
        }
    }
}
