//! Finds the next records of a stream that has a key or a prefix.
//!
//! The stream reads the offsets that precede its subscription, and afterwards only those at which
//! the [watch](super::watch) has seen its keys. Long stretches of one key are read from the index.

use super::Keys;
use super::watch::{READ_BYTES, Subscription, Watched, fetch_at};
use crate::replicas::{Fetch, Fetched, page_of};
use protocol::api::Isolation;
use protocol::{PartitionId, TopicName};
use server_core::error::{Error, ErrorKind};
use server_core::partition::KeyQuery;
use server_core::record_keys::{KeySelector, Order, Selection};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

/// The longest stretch of offsets that is scanned for one key, so that a stream of only new records
/// starts no index.
const SCANNED_OFFSETS_MAX: u64 = 4096;
/// How long a scan waits for records, because another stream may have started the watch behind an
/// open transaction.
const SCAN_WAIT: Duration = Duration::from_millis(200);

/// The reader of one stream.
pub struct KeyFollower {
    keys: Arc<Keys>,
    topic: TopicName,
    selector: KeySelector,
    subscription: Subscription,
    /// For each partition, the serial of its watch and the offset from which that reports matches.
    covered: BTreeMap<u32, (u64, u64)>,
    /// The partitions whose watch has failed since they were last read.
    unchecked: Vec<u32>,
    /// The number of reads so far, by which the partitions take turns.
    reads: usize,
}

/// The position of a stream in one partition.
#[derive(Debug, Clone, Copy)]
pub struct StreamPosition {
    pub partition: u32,
    pub next: u64,
    /// A last stable offset that the partition has had.
    pub end: u64,
}

impl KeyFollower {
    pub fn new(keys: &Arc<Keys>, topic: TopicName, topic_id: Uuid, selector: KeySelector) -> Self {
        let subscription = keys.watches.subscribe(&topic, topic_id, selector.clone());
        let (covered, unchecked) = (BTreeMap::new(), Vec::new());
        Self { keys: Arc::clone(keys), topic, selector, subscription, covered, unchecked, reads: 0 }
    }

    /// Moves the positions past offsets that are known to have no wanted record. Then returns a
    /// page from one of them, with its index, or `None` at `deadline`. A page ends with a hole if
    /// its last record is not the last one examined.
    pub async fn next(
        &mut self,
        positions: &mut [StreamPosition],
        deadline: Instant,
    ) -> Result<Option<(usize, Fetched)>, Error> {
        let mut is_due = false;
        loop {
            let unread = positions.iter_mut().enumerate().filter_map(|(index, position)| {
                Some((index, position.partition, self.advance(position)?))
            });
            let mut unread: Vec<_> = unread.collect();
            if let Some(turn) = self.reads.checked_rem(unread.len()) {
                self.reads += 1;
                let (index, partition, offsets) = unread.swap_remove(turn);
                let fetched = Box::pin(self.read(partition, offsets)).await?;
                self.unchecked.retain(|it| *it != partition);
                return Ok(Some((index, fetched)));
            }
            if is_due {
                return Ok(None);
            }
            is_due = timeout_at(deadline, self.subscription.woken.notified()).await.is_err();
        }
    }

    /// Returns the offsets that must be read next in a partition, if there are any.
    fn advance(&mut self, position: &mut StreamPosition) -> Option<Range<u64>> {
        let StreamPosition { partition, next, end } = *position;
        let watched =
            self.keys.watches.observe(&self.subscription, partition, (next, next.max(end)));
        let current = (watched.serial, watched.next);
        let covered = self.covered.entry(partition).or_insert(current);
        if covered.0 != watched.serial {
            *covered = current;
            self.unchecked.push(partition);
        }
        let unread = unread(next, covered.1, &watched);
        position.next = unread.start;
        if unread.is_empty() {
            return self.unchecked.contains(&partition).then_some(unread.start..unread.start + 1);
        }
        Some(unread)
    }

    async fn read(&self, partition: u32, offsets: Range<u64>) -> Result<Fetched, Error> {
        let from = offsets.start;
        if let KeySelector::Key(key) = &self.selector
            && offsets.end - from > SCANNED_OFFSETS_MAX
        {
            let query = KeyQuery::oldest(key.clone(), offsets);
            let page = self.keys.read(&self.topic, PartitionId(partition), query).await?;
            if from < page.ends.log_start {
                // Fetch only to check the offset: the fetch fails unless the topic allows a reader
                // to skip removed offsets.
                let fetch = fetch_at(&self.topic, partition, from, 1);
                self.keys.replicas.read(fetch, Isolation::Committed).await?;
            }
            return page_of(from..page.remaining.start, &page.records, page.ends)
                .map_err(|error| unreadable(&error));
        }
        let bytes_max = if offsets.end - from == 1 { 1 } else { READ_BYTES };
        let fetch = Fetch { wait: SCAN_WAIT, ..fetch_at(&self.topic, partition, from, bytes_max) };
        let read = self.keys.replicas.read(fetch, Isolation::Committed).await?.fetched;
        let all = read.from..u64::MAX;
        let selection =
            Selection::new(self.selector.clone(), all, Order::Oldest, KeyQuery::PAGE_RECORDS);
        let selection = selection.add(read.batches).await.map_err(|error| unreadable(&error))?;
        page_of(from..selection.remaining.start, &selection.records, read.tail)
            .map_err(|error| unreadable(&error))
    }
}

/// Returns the offsets to read for a stream at `next`, whose watch has reported matches from
/// `covered` on. The range starts at the new position, also if it is empty.
fn unread(next: u64, covered: u64, watched: &Watched) -> Range<u64> {
    match &watched.matches {
        _ if next < covered => next..covered,
        Some(matches) => next.max(matches.start.min(watched.next))..matches.end,
        None => next.max(watched.next)..next.max(watched.next),
    }
}

fn unreadable(error: &dyn std::error::Error) -> Error {
    Error::new(ErrorKind::PartitionBroken, format!("a batch cannot be read: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_skips_only_what_its_watch_has_examined() {
        for (next, covered, matches, expected) in [
            (0, 10, None, 0..10),
            (0, 10, Some(15..16), 0..10),
            (10, 10, None, 20..20),
            (10, 10, Some(15..18), 15..18),
            (16, 10, Some(15..18), 16..18),
            (10, 10, Some(30..31), 20..31),
            (25, 10, None, 25..25),
        ] {
            let watched = Watched { serial: 1, next: 20, matches };
            assert_eq!(unread(next, covered, &watched), expected, "{next} {watched:?}");
        }
    }
}
