//! A model of a correct cluster, with atomically updated logs, topics, settings and one consumer
//! group.

use std::collections::{BTreeMap, HashMap};

use rand::RngExt;
use rand::rngs::ChaCha8Rng;

use super::group::Group;
use crate::history::{Key, ReadRecord};

/// The maximum number of records that a poll returns per partition.
const POLL_RECORDS_MAX: usize = 20;

/// The log of one partition.
#[derive(Default)]
pub(super) struct Log {
    pub(super) records: Vec<ReadRecord>,
    pub(super) next: u64,
    pub(super) start: u64,
}

/// The producer, its epoch, the key and the sequence number.
type ProducerSequenceKey = (u64, u32, Key, u64);

/// The state of the model cluster.
pub(super) struct Cluster {
    pub(super) logs: BTreeMap<Key, Log>,
    pub(super) group: Group,
    pub(super) exists: BTreeMap<String, bool>,
    pub(super) settings: BTreeMap<String, u64>,
    /// The high watermark that each node knows for each partition.
    local: BTreeMap<(usize, Key), u64>,
    base_offsets: HashMap<ProducerSequenceKey, u64>,
    /// The newest epoch of each producer that wrote to a key.
    epochs: HashMap<(u64, Key), u32>,
}

pub(super) fn crc_of(key: Key, value: u64) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&value.to_be_bytes()), &key.0.to_be_bytes())
}

impl Cluster {
    pub(super) fn new(keys: u32) -> Cluster {
        let keys = (0..keys).map(Key);
        Cluster {
            logs: keys.clone().map(|key| (key, Log::default())).collect(),
            group: Group::new(keys.collect()),
            exists: BTreeMap::new(),
            settings: BTreeMap::new(),
            local: BTreeMap::new(),
            base_offsets: HashMap::new(),
            epochs: HashMap::new(),
        }
    }

    pub(super) fn log(&mut self, key: Key) -> &mut Log {
        self.logs.entry(key).or_default()
    }

    /// Appends records at consecutive offsets, sometimes after a gap, and returns the first offset.
    /// A retry by an idempotent producer returns the original offset. Returns `None` if a newer
    /// epoch of the producer has written to the partition.
    pub(super) fn append(
        &mut self,
        key: Key,
        values: &[u64],
        stamp: Option<(u64, u32, u64)>,
        rng: &mut ChaCha8Rng,
    ) -> Option<u64> {
        if let Some((id, epoch, _)) = stamp {
            let newest = self.epochs.entry((id, key)).or_default();
            if epoch < *newest {
                return None;
            }
            *newest = epoch;
        }
        let stamp = stamp.map(|(id, epoch, seq)| (id, epoch, key, seq));
        if let Some(base) = stamp.and_then(|stamp| self.base_offsets.get(&stamp)) {
            return Some(*base);
        }
        let log = self.log(key);
        log.next += u64::from(rng.random_bool(0.02));
        let base = log.next;
        for value in values {
            log.records.push(ReadRecord {
                offset: log.next,
                value: *value,
                crc: Some(crc_of(key, *value)),
            });
            log.next += 1;
        }
        if let Some(stamp) = stamp {
            self.base_offsets.insert(stamp, base);
        }
        Some(base)
    }

    /// Compacts the log below `upto`, keeping only the latest record of each record key in that
    /// range.
    pub(super) fn compact(&mut self, key: Key, keys: u64, upto: u64) {
        let log = self.log(key);
        let below = log.records.iter().filter(|record| record.offset < upto);
        let latest: BTreeMap<u64, u64> =
            below.map(|record| (record.value % keys, record.offset)).collect();
        let is_latest =
            |record: &ReadRecord| latest.get(&(record.value % keys)) == Some(&record.offset);
        log.records.retain(|record| record.offset >= upto || is_latest(record));
    }

    /// Returns records from offset `from`, up to the high watermark `below`.
    pub(super) fn read(&self, key: Key, from: u64, below: u64) -> Vec<ReadRecord> {
        let Some(log) = self.logs.get(&key) else { return Vec::new() };
        let start = log.records.partition_point(|record| record.offset < from.max(log.start));
        let rest = log.records.get(start..).unwrap_or_default();
        rest.iter()
            .take(POLL_RECORDS_MAX)
            .take_while(|record| record.offset < below)
            .copied()
            .collect()
    }

    /// Returns the high watermark that a node knows. It may lag, but never decreases.
    pub(super) fn local_high_watermark(
        &mut self,
        node: usize,
        key: Key,
        rng: &mut ChaCha8Rng,
    ) -> u64 {
        let next = self.log(key).next;
        let known = self.local.entry((node, key)).or_default();
        if rng.random_bool(0.5) {
            *known = next;
        }
        *known
    }
}
