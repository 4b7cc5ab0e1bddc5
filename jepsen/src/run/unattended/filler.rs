//! The topic that fills the disks. Its records are too large for the history, so it keeps the
//! checksum of each acknowledged one itself.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use rand::distr::{Alphanumeric, SampleString};
use reqwest::StatusCode;

use super::disks;
use crate::client::{Client, Failure, FetchOptions, payload};
use crate::cluster::{Cluster, ZONES};
use crate::history::{Key, ReadMode};
use crate::timeouts::ScaledDeadline;
use crate::workload::seeded_rng;

pub(super) const TOPIC: &str = "filler";
const PARTITIONS: u32 = 24;
const FULL_PERCENT: u64 = 70;
/// One record in every partition fills about 1 % of each disk.
const RECORD_BYTES: usize = 100 << 10;
const PAGE_RECORDS: u32 = 1000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a partition with a quorum may fail all requests, which allows for several elections.
const UNAVAILABLE_MAX: Duration = Duration::from_secs(15);

pub(in crate::run) struct Filler {
    client: Client,
    /// The number of rounds of writes so far, which makes each value unique.
    rounds: u64,
    /// The checksum of each acknowledged record, by partition and offset.
    acknowledged: BTreeMap<Key, BTreeMap<u64, u32>>,
    /// The partitions whose last write failed, with the time that they have left to accept one.
    failing: BTreeMap<Key, ScaledDeadline>,
}

impl Filler {
    /// Creates the topic, and writes to it until the disks are 70 % full on average.
    pub(in crate::run) async fn fill(
        cluster: &Cluster,
        source: Option<IpAddr>,
    ) -> io::Result<Self> {
        let created = cluster.admin.create_topic(TOPIC, PARTITIONS, ZONES.into()).await;
        created.map_err(io::Error::other)?;
        let addresses = cluster.nodes.iter().map(|node| (node.site.id, node.site.http)).collect();
        let security = cluster.security.clone();
        let mut filler = Self {
            client: Client::secured(addresses, TOPIC, source, REQUEST_TIMEOUT, security)?,
            rounds: 0,
            acknowledged: BTreeMap::new(),
            failing: BTreeMap::new(),
        };
        let keys: Vec<Key> = (0..PARTITIONS).map(Key).collect();
        let padding = Alphanumeric.sample_string(&mut seeded_rng(0, 0), RECORD_BYTES);
        let goal: u64 = cluster.ids().map(|_| FULL_PERCENT).sum();
        for node in filler.client.nodes().into_iter().cycle() {
            if disks::used_percent(cluster)?.iter().sum::<u64>() >= goal {
                break;
            }
            let written = filler.write(node, &keys, &padding).await;
            written
                .map_err(|reason| io::Error::other(format!("cannot fill the disks: {reason}")))?;
        }
        Ok(filler)
    }

    /// Writes a small record to each of the partitions that have a quorum. Fails if one is rejected
    /// for lack of space, or if a partition has been unavailable for too long.
    pub(super) async fn probe(&mut self, node: u8, writable: &[Key]) -> Result<(), String> {
        self.failing.retain(|key, _| writable.contains(key));
        self.write(node, writable, "").await
    }

    /// Checks that all writes of the last probe were acknowledged.
    pub(super) fn check_probes(&self) -> Result<(), String> {
        self.failing
            .keys()
            .next()
            .map_or(Ok(()), |key| Err(format!("a write to {TOPIC}-{key} failed")))
    }

    async fn write(&mut self, node: u8, keys: &[Key], padding: &str) -> Result<(), String> {
        self.rounds += 1;
        let writes = keys.iter().map(async |key| {
            let value = format!("{TOPIC}-{key} {} {padding}", self.rounds);
            (*key, payload::crc(&value), self.client.append(node, *key, &[value], None).await)
        });
        for (key, crc, result) in join_all(writes).await {
            match result.map_err(Failure::into_message) {
                Ok(appended) => {
                    self.failing.remove(&key);
                    for offset in appended.offsets {
                        if self.acknowledged.entry(key).or_default().insert(offset, crc).is_some() {
                            return Err(format!(
                                "{TOPIC}-{key} acknowledged offset {offset} twice"
                            ));
                        }
                    }
                }
                Err(reason) => {
                    let deadline = self.failing.entry(key);
                    let deadline =
                        deadline.or_insert_with(|| ScaledDeadline::after(UNAVAILABLE_MAX));
                    let is_full = reason.starts_with(StatusCode::INSUFFICIENT_STORAGE.as_str());
                    if is_full || deadline.is_expired() {
                        return Err(format!(
                            "{TOPIC}-{key} has a quorum but fails writes: {reason}"
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks that every acknowledged record is at its offset, and returns their number.
    pub(super) async fn verify(&self) -> Result<usize, String> {
        let nodes = self.client.nodes().into_iter().cycle();
        for ((key, expected), node) in self.acknowledged.iter().zip(nodes) {
            let stored = self.read(node, *key).await?;
            if let Some((offset, _)) = expected.iter().find(|(at, crc)| stored.get(at) != Some(crc))
            {
                return Err(format!("{TOPIC}-{key} has lost the record at offset {offset}"));
            }
        }
        Ok(self.acknowledged.values().map(BTreeMap::len).sum())
    }

    /// Returns the checksum of each record of a partition, by offset.
    async fn read(&self, node: u8, key: Key) -> Result<BTreeMap<u64, u32>, String> {
        let mut stored = BTreeMap::new();
        let mut options = FetchOptions {
            from: 0,
            records_max: PAGE_RECORDS,
            wait: Duration::ZERO,
            mode: ReadMode::Linearizable,
        };
        loop {
            let fetch =
                async || self.client.fetch(node, key, options).await.map_err(Failure::into_message);
            let page = ScaledDeadline::after(UNAVAILABLE_MAX).until(fetch).await;
            let page = page.map_err(|reason| format!("{TOPIC}-{key} cannot be read: {reason}"))?;
            if page.records.is_empty() {
                return Ok(stored);
            }
            stored.extend(page.records.iter().map(|(at, value)| (*at, payload::crc(value))));
            options.from = page.next;
        }
    }
}
