//! Produce and fetch counters per topic. They cover the records that this node appends as a
//! leader, and those that it sends to its clients.

use parking_lot::Mutex;
use protocol::batch::RecordBatch;
use server_core::metadata::Image;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use uuid::Uuid;

/// The counters of every topic, by topic ID. Those of deleted topics are dropped.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    topics: Mutex<HashMap<Uuid, Arc<TopicCounters>>>,
    /// The fetched bytes of all topics that followers served.
    follower_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct TopicCounters {
    produced: RecordByteCounts,
    fetched: RecordByteCounts,
}

/// A record count and a byte count.
#[derive(Debug, Default)]
struct RecordByteCounts {
    records: AtomicU64,
    bytes: AtomicU64,
}

/// A snapshot of a topic's counters since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TopicTraffic {
    /// Records that were appended, and their bytes.
    pub produced: (u64, u64),
    /// Records that were sent, and their stored bytes.
    pub fetched: (u64, u64),
}

impl RecordByteCounts {
    fn add(&self, records: u64, bytes: usize) {
        self.records.fetch_add(records, Ordering::Relaxed);
        self.bytes.fetch_add(u64::try_from(bytes).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    fn read(&self) -> (u64, u64) {
        (self.records.load(Ordering::Relaxed), self.bytes.load(Ordering::Relaxed))
    }
}

impl Traffic {
    fn counters(&self, topic: Uuid) -> Arc<TopicCounters> {
        Arc::clone(self.topics.lock().entry(topic).or_default())
    }

    pub(super) fn record_produced(&self, topic: Uuid, records: u32, bytes: usize) {
        self.counters(topic).produced.add(records.into(), bytes);
    }

    /// Counts the part of `batches` within `offsets`. A batch that was sent in part counts in
    /// proportion, such that its parts add up to the whole.
    pub(super) fn record_fetched(&self, topic: Uuid, batches: &[RecordBatch], offsets: Range<u64>) {
        if batches.is_empty() {
            return;
        }
        let mut records = 0;
        let mut bytes = 0;
        for batch in batches {
            let span = u64::from(batch.span()).max(1);
            let [start, end] = [offsets.start, offsets.end]
                .map(|offset| offset.saturating_sub(batch.base_offset().cast_unsigned()).min(span));
            let part_of = |total: u64| (total * end / span).saturating_sub(total * start / span);
            records += if batch.is_control() { 0 } else { part_of(batch.record_count().into()) };
            bytes += part_of(u64::try_from(batch.bytes().len()).unwrap_or(0));
        }
        self.counters(topic).fetched.add(records, usize::try_from(bytes).unwrap_or(usize::MAX));
    }

    pub(super) fn record_follower_fetch(&self, batches: &[RecordBatch]) {
        let bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
        self.follower_bytes.fetch_add(u64::try_from(bytes).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(super) fn follower_bytes(&self) -> u64 {
        self.follower_bytes.load(Ordering::Relaxed)
    }

    /// Returns the counters of all existing topics, and drops those of deleted ones.
    pub(super) fn read(&self, image: &Image) -> HashMap<Uuid, TopicTraffic> {
        let mut topics = self.topics.lock();
        topics.retain(|topic, _| image.topic_of(*topic).is_some());
        let read = |counts: &TopicCounters| TopicTraffic {
            produced: counts.produced.read(),
            fetched: counts.fetched.read(),
        };
        topics.iter().map(|(topic, counts)| (*topic, read(counts))).collect()
    }
}
