//! A scan of a topic for the records that match a filter.
//!
//! The partitions are read one page at a time, in round-robin order, up to the end that each had
//! when the search began. After each page the search sleeps for as long as the page took, so that
//! it does not delay producers.
//!
//! Timestamps can be in any order, and the log indexes only their maximum. The start of a time
//! range therefore shortens the scan, but its end does not. A search for a key reads only that
//! key's records in the partitions that have an index of keys.

use super::filter::{DecodedText, RecordFilter};
use crate::replicas::{Fetch, Fetched, ReadSource, Replicas};
use bytes::Bytes;
use futures::future::try_join_all;
use protocol::api::{HeldPartition, Isolation};
use protocol::batch::RecordRef;
use protocol::{PartitionId, TopicName};
use server_core::error::{Error, ErrorKind};
use server_core::partition::{FetchFrom, Freshness};
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

/// The bytes of batches fetched per page.
const PAGE_BYTES: usize = 1024 * 1024;
/// The errors of a read that has waited for a leader in vain.
const UNREACHABLE: [ErrorKind; 3] =
    [ErrorKind::NoLeader, ErrorKind::BrokerUnavailable, ErrorKind::ReadTimedOut];

/// A running search.
pub struct TopicSearch {
    filter: RecordFilter,
    isolation: Isolation,
    /// The partitions, in round-robin order.
    partitions: Vec<PartitionScan>,
    on_missing: OnMissing,
    missing: Vec<MissingPartition>,
    matches_max: u64,
    totals: SearchTotals,
}

/// What a search does about a partition that has no leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnMissing {
    /// The search fails.
    Fail,
    /// The search continues with the other partitions.
    Skip,
}

/// A partition that a search has given up.
#[derive(Debug)]
pub struct MissingPartition {
    /// The number of the partition.
    pub partition: PartitionId,
    /// Why it could not be read.
    pub error: Error,
    /// The position from which it remains to be scanned.
    from: FetchFrom,
}

impl OnMissing {
    /// Gives up the partition of a fetch that has failed, or returns the error.
    fn give_up(self, fetch: &Fetch, error: Error) -> Result<MissingPartition, Error> {
        if self == Self::Skip && UNREACHABLE.contains(&error.kind) {
            return Ok(MissingPartition { partition: fetch.partition, error, from: fetch.from });
        }
        Err(error)
    }
}

/// The work that a search has done so far.
#[derive(Debug, Default, Clone, Copy)]
pub struct SearchTotals {
    pub scanned_records: u64,
    /// The scanned records whose key or value names a schema but could not be decoded.
    pub undecoded_records: u64,
    /// The stored size of the scanned batches.
    pub scanned_bytes: u64,
    pub matches: u64,
}

/// The outcome of one step of a search.
pub enum SearchStep {
    /// A page was scanned.
    Scanned,
    /// The next records were trimmed or have no leader, so the search skipped them.
    Skipped,
    /// All partitions have been scanned to their end.
    Complete,
    /// The fetch was cancelled.
    Cancelled,
}

/// The scan state of one partition.
struct PartitionScan {
    fetch: Fetch,
    next: u64,
    /// The offset at which the scan stops.
    end: u64,
    /// The offsets after `end` that the scan would cover if no transaction were open.
    held_back: Range<u64>,
    /// The key whose records are taken from the index, until that has failed once.
    indexed_key: Option<Bytes>,
}

/// Selects the matching records of one page.
pub struct PageMatcher<'a> {
    filter: &'a RecordFilter,
    partition: PartitionId,
    end: u64,
    /// The number of matches that the search may still return.
    matches_left: u64,
    scanned_records: u64,
    undecoded_records: u64,
    /// The offset of the first match beyond the limit. A follow-up search resumes there.
    first_omitted: Option<u64>,
}

impl TopicSearch {
    /// Resolves the start and end offset of each partition. The search ends after `matches_max`
    /// matches.
    pub async fn open(
        replicas: &Replicas,
        topic: &TopicName,
        starts: Vec<(PartitionId, FetchFrom)>,
        filter: RecordFilter,
        isolation: Isolation,
        matches_max: u64,
        on_missing: OnMissing,
    ) -> Result<Self, Error> {
        let scans = starts.into_iter().map(|(partition, from)| {
            let fetch = Fetch {
                topic: topic.clone(),
                partition,
                from,
                bytes_max: PAGE_BYTES,
                bytes_min: 0,
                wait: Duration::ZERO,
                freshness: Freshness::Leader,
            };
            async move {
                match PartitionScan::open(replicas, &fetch, isolation).await {
                    Ok(scan) => Ok(Ok(scan)),
                    Err(error) => on_missing.give_up(&fetch, error).map(Err),
                }
            }
        });
        let (mut partitions, mut missing) = (Vec::new(), Vec::new());
        for opened in try_join_all(scans).await? {
            match opened {
                Ok(scan) => partitions.push(scan),
                Err(partition) => missing.push(partition),
            }
        }
        let totals = SearchTotals::default();
        Ok(Self { filter, isolation, partitions, on_missing, missing, matches_max, totals })
    }

    /// Lets the search use the index of keys. The caller must match keys as they are stored, and
    /// not decode them.
    pub fn use_key_index(&mut self) {
        // Use the index only for committed reads, because it hides the records of aborted and open
        // transactions.
        let key = self.filter.exact_key().filter(|_| self.isolation == Isolation::Committed);
        let key = key.map(Bytes::copy_from_slice);
        self.partitions.iter_mut().for_each(|scan| scan.indexed_key.clone_from(&key));
    }

    /// Fetches and scans the next page. After an error, the next step retries the same page.
    ///
    /// `prepare` does the work on a page that may wait, such as looking up schemas. `decode`
    /// receives its result, passes the page's records to the matcher in order, and returns the
    /// offset after the last one that it consumed. It may stop early, for example when its response
    /// is full.
    pub async fn step<P, F: Future<Output = Result<P, Error>>>(
        &mut self,
        replicas: &Replicas,
        cancel: &CancellationToken,
        prepare: impl FnOnce(&Fetched) -> F,
        decode: impl FnOnce(&Fetched, P, &mut PageMatcher<'_>) -> Result<u64, Error>,
    ) -> Result<SearchStep, Error> {
        let started = Instant::now();
        let mut scans = self.partitions.iter_mut().enumerate();
        let Some((index, scan)) = scans.find(|(_, scan)| scan.next < scan.end) else {
            return Ok(SearchStep::Complete);
        };
        let fetch = Fetch { from: FetchFrom::Offset(scan.next), ..scan.fetch.clone() };
        let read = scan.read(replicas, &fetch, self.isolation);
        let step = match cancel.run_until_cancelled(read).await {
            None => return Ok(SearchStep::Cancelled),
            Some(Ok(fetched)) => {
                let prepared = prepare(&fetched).await?;
                self.scan_page(index, &fetched, |fetched, matcher| {
                    decode(fetched, prepared, matcher)
                })
                .map(|()| SearchStep::Scanned)
            }
            Some(Err(Error {
                kind: ErrorKind::OffsetOutOfRange, range: Some((start, _)), ..
            })) => {
                scan.next = start.max(scan.next + 1);
                Ok(SearchStep::Skipped)
            }
            Some(Err(error)) => {
                self.missing.push(self.on_missing.give_up(&fetch, error)?);
                self.partitions.remove(index);
                return Ok(SearchStep::Skipped);
            }
        };
        sleep(started.elapsed()).await;
        step
    }

    fn scan_page(
        &mut self,
        index: usize,
        fetched: &Fetched,
        decode: impl FnOnce(&Fetched, &mut PageMatcher<'_>) -> Result<u64, Error>,
    ) -> Result<(), Error> {
        let scan = self.partitions.get_mut(index).expect("the caller passes a valid index");
        let mut matcher = PageMatcher {
            filter: &self.filter,
            partition: scan.fetch.partition,
            end: scan.end,
            matches_left: self.matches_max - self.totals.matches,
            scanned_records: 0,
            undecoded_records: 0,
            first_omitted: None,
        };
        let (from, next) = (scan.next, decode(fetched, &mut matcher)?);
        // No progress means that the log was trimmed in the meantime, so nothing is left to scan.
        scan.next = matcher.first_omitted.unwrap_or(if next > scan.next { next } else { scan.end });
        self.totals.matches = self.matches_max - matcher.matches_left;
        // The index has ruled out the other records.
        let is_indexed = scan.indexed_key.is_some();
        self.totals.scanned_records +=
            if is_indexed { scan.next.saturating_sub(from) } else { matcher.scanned_records };
        self.totals.undecoded_records += matcher.undecoded_records;
        // Do not count the batches after the end of the page, because the next step reads them
        // again.
        let reached = fetched.batches.iter().filter(|it| it.base_offset().cast_unsigned() < next);
        let bytes = reached.map(|batch| batch.bytes().len()).sum::<usize>();
        self.totals.scanned_bytes += u64::try_from(bytes).unwrap_or(0);
        self.partitions.rotate_left(index + 1);
        Ok(())
    }

    pub fn totals(&self) -> SearchTotals {
        self.totals
    }

    /// Returns whether the search has found as many matches as it may return.
    pub fn has_reached_limit(&self) -> bool {
        self.totals.matches >= self.matches_max
    }

    /// Returns the approximate number of records left to scan.
    pub fn remaining_records(&self) -> u64 {
        self.partitions.iter().map(|scan| scan.end.saturating_sub(scan.next)).sum()
    }

    /// Returns the partitions in which the search ends early because a transaction is open.
    pub fn held_back(&self) -> Vec<HeldPartition> {
        let describe = |scan: &PartitionScan| {
            let Fetch { topic, partition, .. } = &scan.fetch;
            HeldPartition::new(topic.to_string(), partition.0, scan.held_back.clone())
        };
        self.partitions.iter().filter(|scan| !scan.held_back.is_empty()).map(describe).collect()
    }

    /// Returns the partitions that the search has given up.
    pub fn missing(&self) -> &[MissingPartition] {
        &self.missing
    }

    /// Returns the positions from which another search can resume this one, in partition order.
    pub fn positions(&self) -> Vec<(PartitionId, FetchFrom)> {
        let scanned = |scan: &PartitionScan| (scan.fetch.partition, FetchFrom::Offset(scan.next));
        let missing = self.missing.iter().map(|it| (it.partition, it.from));
        let mut positions: Vec<_> = self.partitions.iter().map(scanned).chain(missing).collect();
        positions.sort_unstable_by_key(|(partition, _)| *partition);
        positions
    }
}

impl PartitionScan {
    async fn open(replicas: &Replicas, fetch: &Fetch, isolation: Isolation) -> Result<Self, Error> {
        let opened = replicas.locate(ReadSource::Leader, fetch.clone(), isolation).await?;
        let end = opened.end(isolation);
        let held_back = end..opened.tail.high_watermark;
        Ok(Self { fetch: fetch.clone(), next: opened.from, end, held_back, indexed_key: None })
    }

    /// Reads the page at `fetch`, which is the next one.
    async fn read(
        &mut self,
        replicas: &Replicas,
        fetch: &Fetch,
        isolation: Isolation,
    ) -> Result<Fetched, Error> {
        if let Some(key) = self.indexed_key.clone() {
            match replicas.read_indexed(fetch, key, self.next..self.end).await {
                Some(fetched) => return Ok(fetched),
                None => self.indexed_key = None,
            }
        }
        Ok(replicas.read(fetch.clone(), isolation).await?.fetched)
    }
}

impl PageMatcher<'_> {
    /// Returns the partition that the page belongs to.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Counts the next record of the page, and returns whether it belongs in the result.
    pub fn accept(&mut self, record: &RecordRef<'_>, decoded: DecodedText<'_>) -> bool {
        let offset = u64::try_from(record.offset).unwrap_or(u64::MAX);
        if self.first_omitted.is_some() || offset >= self.end {
            return false;
        }
        let is_match = self.filter.matches(record, decoded);
        if is_match && self.matches_left == 0 {
            self.first_omitted = Some(offset);
            return false;
        }
        self.scanned_records += 1;
        self.undecoded_records += u64::from(decoded.has_failed);
        self.matches_left -= u64::from(is_match);
        is_match
    }
}
