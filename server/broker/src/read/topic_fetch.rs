//! A fetch from several partitions of a topic.
//!
//! Available records are returned immediately. The fetch waits only if no partition has records,
//! and then returns as soon as one does. Each fetch starts with a different partition, so that a
//! busy partition cannot use up the byte limit every time and starve the others.

use super::gather::{CONCURRENT_READS_MAX, Gather};
use super::long_poll::{ends_wait, has_records};
use super::wait::{Holes, Wait};
use crate::replicas::{Fetch, ReadSource, Replicas};
use futures::stream::{self, StreamExt};
use protocol::PartitionId;
use protocol::api::Isolation;
use server_core::error::{Error, ErrorKind};
use server_core::partition::{FetchFrom, PartitionRead};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The round-robin counter that selects the first partition of a fetch.
static ROUND_ROBIN: AtomicUsize = AtomicUsize::new(0);

/// The result of reading one partition.
pub struct PartitionReadResult {
    pub partition: PartitionId,
    pub result: Result<PartitionRead, Error>,
}

impl PartitionReadResult {
    fn has_records(&self) -> bool {
        self.result.as_ref().is_ok_and(|read| has_records(read))
    }
}

/// A multi-partition fetch that has read the records that were available.
pub struct TopicFetch<'a> {
    replicas: &'a Replicas,
    source: ReadSource,
    /// The fetch of each read.
    fetches: Vec<Fetch>,
    isolation: Isolation,
    reads: Vec<PartitionReadResult>,
}

impl<'a> TopicFetch<'a> {
    /// Reads all partitions without waiting. The `bytes_max` and `wait` of the first fetch apply to
    /// the whole request, as `records_max` does.
    ///
    /// Fails only if every partition fails, with the first error.
    pub async fn start(
        replicas: &'a Replicas,
        source: ReadSource,
        fetches: &[Fetch],
        isolation: Isolation,
        records_max: u64,
    ) -> Result<Self, Error> {
        let first = ROUND_ROBIN.fetch_add(1, Ordering::Relaxed) % fetches.len().max(1);
        let mut order = fetches.to_vec();
        order.rotate_left(first);
        let bytes_max = fetches.first().map_or(0, |fetch| fetch.bytes_max);
        // Every partition reports its offsets, but only those that fit are read.
        let quiet = replicas.quiet_reads(source, &order, isolation).await;
        let locate = |(fetch, quiet): (Fetch, Option<PartitionRead>)| async move {
            let partition = fetch.partition;
            let result = match quiet {
                Some(read) => Ok(read),
                None => replicas.locate(source, fetch, isolation).await,
            };
            PartitionReadResult { partition, result }
        };
        let located = stream::iter(order.clone().into_iter().zip(quiet)).map(locate);
        let mut reads: Vec<_> = located.buffered(CONCURRENT_READS_MAX).collect().await;
        let mut backlog = VecDeque::new();
        for (index, (fetch, read)) in order.iter().zip(&reads).enumerate() {
            if let Ok(found) = &read.result
                && found.from < found.end(isolation)
            {
                let mut fetch = fetch.clone();
                // Leave `Earliest` unresolved, because the resolved offset may be trimmed before it
                // is read.
                if fetch.from != FetchFrom::Earliest {
                    fetch.from = FetchFrom::Offset(found.from);
                }
                backlog.push_back((index, fetch));
            }
        }
        let mut start = |bytes_max| {
            let (index, fetch) = backlog.pop_front()?;
            let fetch = Fetch { bytes_max, wait: Duration::ZERO, ..fetch };
            Some(async move { (index, replicas.read_from(source, fetch, isolation).await) })
        };
        let mut gather = Gather::new(&replicas.node_memory().reads, bytes_max, records_max);
        while let Some((index, result)) = gather.next(&mut start).await {
            match &result {
                Ok(found) => gather.add(found),
                // Stop reading, because the other partitions would wait just as long for memory.
                // They still report their offsets.
                Err(error) if error.kind == ErrorKind::Busy => {
                    if reads.iter().any(PartitionReadResult::has_records) {
                        break;
                    }
                    return Err(error.clone());
                }
                Err(_) => {}
            }
            if let Some(read) = reads.get_mut(index) {
                read.result = result;
            }
        }
        match error_if_all_failed(&reads) {
            Some(error) => Err(error.clone()),
            None => Ok(Self { replicas, source, fetches: order, isolation, reads }),
        }
    }

    /// Returns the result of each partition. If none has records yet, first waits until one does or
    /// the wait expires.
    pub async fn finish(self) -> Result<Vec<PartitionReadResult>, Error> {
        let Self { replicas, source, fetches, isolation, mut reads } = self;
        let wait = fetches.first().map_or(Duration::ZERO, |fetch| fetch.wait);
        if wait.is_zero() || reads.iter().any(PartitionReadResult::has_records) {
            return Ok(reads);
        }
        let resolved =
            fetches.into_iter().zip(&reads).enumerate().filter_map(|(index, (fetch, read))| {
                // The resolved offset keeps `latest` at the end that the request first saw.
                let from = FetchFrom::Offset(read.result.as_ref().ok()?.from);
                Some((index, Fetch { from, ..fetch }))
            });
        let (indexes, fetches): (Vec<usize>, Vec<Fetch>) = resolved.unzip();
        let mut waiting = Wait::start(replicas, (source, isolation), fetches, wait, Holes::Pass);
        while let Some((index, result)) = waiting.next().await {
            match result {
                Err(error) if error.kind == ErrorKind::ShuttingDown => return Err(error),
                Ok(found) => {
                    let is_done = ends_wait(&found, isolation);
                    if let Some(read) = indexes.get(index).and_then(|it| reads.get_mut(*it)) {
                        read.result = Ok(found);
                    }
                    if is_done {
                        break;
                    }
                }
                Err(_) => {}
            }
        }
        Ok(reads)
    }
}

fn error_if_all_failed(reads: &[PartitionReadResult]) -> Option<&Error> {
    let mut errors = reads.iter().map(|read| read.result.as_ref().err());
    let first = errors.next()??;
    errors.all(|error| error.is_some()).then_some(first)
}
