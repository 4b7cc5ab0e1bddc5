//! Compares what Kafka consumers read with the model.
//!
//! Unlike the other checks, a comparison is never repeated until it passes: a consumer that has
//! skipped a record does not come back for it.

use super::Feature;
use super::consumers::{Read, history, real_clients, run_client};
use super::model::{At, Fate, Write};
use super::rewrites::Rewrite;
use super::world::{OUTPUT, World, agree};
use crate::copies::site::Site;
use futures::future::join_all;
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};
use serde_json::Value;
use std::collections::BTreeSet;

/// The sizes of a fetch: a few batches, and the whole partition.
const FETCH_BYTES: [i32; 2] = [200, 1 << 20];

/// The cluster that consumers read.
#[derive(Clone, Copy)]
pub struct Subject<'a> {
    pub site: &'a Site,
    /// How the cluster has got its records, unless it is the source.
    pub copy: Option<Rewrite>,
}

impl World {
    pub fn source_subject(&self) -> Subject<'_> {
        Subject { site: &self.source, copy: None }
    }

    /// Reads every partition whole, and once more in a random way.
    pub async fn sample_reads(&self, subject: Subject<'_>) {
        join_all(self.model.logs.keys().map(async |at| {
            let reads = self.plan_reads(subject, *at).await;
            let random = reads.choose(&mut *self.reader_rng.lock());
            for read in reads.last().into_iter().chain(random) {
                self.check_read(subject, read).await;
            }
        }))
        .await;
    }

    /// Reads every partition in every way, with every consumer.
    pub async fn read_everything(&self, subject: Subject<'_>) {
        let partitions: Vec<At> = self.model.logs.keys().copied().collect();
        self.read_in_every_way(subject, &partitions).await;
    }

    pub async fn read_in_every_way(&self, subject: Subject<'_>, partitions: &[At]) {
        let mut reads = Vec::new();
        for at in partitions {
            let planned = self.plan_reads(subject, *at).await;
            join_all(planned.iter().map(|read| self.check_read(subject, read))).await;
            reads.extend(planned);
        }
        for program in real_clients() {
            let name = program.file_name().unwrap().to_str().unwrap();
            // A leader serves a read itself while the follower is out of sync.
            agree(name, async || {
                let before = follower_bytes(subject.site).await;
                let results = run_client(&program, subject.site, &reads).await;
                let mut expects_followers = false;
                for (read, records) in reads.iter().zip(results) {
                    self.compare(name, subject, read, &records).await;
                    expects_followers |= read.follower.is_some() && !records.is_empty();
                }
                if expects_followers && follower_bytes(subject.site).await == before {
                    return Err("no follower has served a read".to_owned());
                }
                Ok(())
            })
            .await;
        }
    }

    /// Returns each combination of an isolation, a start, a fetch size and a replica. The last one
    /// reads all committed records from the leader at once.
    pub async fn plan_reads(&self, subject: Subject<'_>, at: At) -> Vec<Read> {
        let history = history(subject.site, at).await;
        let start = history["ends"]["log_start_offset"].as_u64().unwrap();
        let view = &subject.site.get(&format!("/v1/topics/{}", at.0)).await["partitions"][at.1];
        let replicas = view["replicas"].as_array().unwrap().iter();
        let followers = replicas.filter(|id| **id != view["leader"]).filter_map(Value::as_u64);
        let rng = &mut *self.reader_rng.lock();
        let mut reads = Vec::new();
        for (is_committed, end) in
            [(false, &history["ends"]["high_watermark"]), (true, &history["last_stable_offset"])]
        {
            let end = end.as_u64().unwrap();
            if end <= start {
                continue;
            }
            for is_random in [true, false] {
                for fetch_bytes in FETCH_BYTES {
                    let from = if is_random { rng.random_range(start..end) } else { start };
                    let read =
                        Read { at, offsets: from..end, is_committed, fetch_bytes, follower: None };
                    let follower = followers.clone().choose(rng);
                    reads.extend(follower.is_some().then(|| Read { follower, ..read.clone() }));
                    reads.push(read);
                }
            }
        }
        reads
    }

    pub async fn check_read(&self, subject: Subject<'_>, read: &Read) {
        if let Some(copy) = subject.copy {
            let records = read.run(subject.site).await;
            self.compare("built-in", subject, read, &records).await;
            return self.coverage.count(copy, !records.is_empty());
        }
        let before = self.bounds(read.at).await;
        let records = read.run(subject.site).await;
        let absent = self.compare("built-in", subject, read, &records).await;
        self.count_rewrites(read, before, &records, &absent);
    }

    /// Panics unless the model allows `records` as the result of `read`. Returns the writes within
    /// the log that the read would have returned if nothing had removed them.
    async fn compare(
        &self,
        client: &str,
        subject: Subject<'_>,
        read: &Read,
        records: &[Value],
    ) -> Vec<&Write> {
        let at = read.at;
        let log = &self.model.logs[&at];
        let cluster = subject.copy.map_or("source".to_owned(), |copy| format!("{copy:?}"));
        let context = format!("{client} on the {cluster}, {read:?}");
        let offsets: Vec<u64> = records.iter().map(|it| it["offset"].as_u64().unwrap()).collect();
        let is_ordered = offsets.is_sorted_by(|a, b| a < b)
            && offsets.iter().all(|it| read.offsets.contains(it));
        assert!(is_ordered, "a consumer gets the offsets {offsets:?}: {context}");
        // Backups and running mirrors copy the records of open transactions.
        let may_be_uncommitted = !read.is_committed && subject.copy != Some(Rewrite::Migration);
        for record in records {
            let is_refused = log.refused.contains(&record["timestamp"].as_i64().unwrap());
            // A mirror writes tombstones of its own.
            let may_be_own = subject.copy.is_some() && record["value"].is_null();
            if may_be_own || (is_refused && may_be_uncommitted) {
                continue;
            }
            let write = log.write_of(at, record);
            assert!(
                write.fate == Fate::Committed || may_be_uncommitted,
                "a consumer gets {write:?}: {context}"
            );
        }

        // Retention may have overtaken the read, so the log start is taken afterwards.
        let history = history(subject.site, at).await;
        let start = history["ends"]["log_start_offset"].as_u64().unwrap();
        let offsets = BTreeSet::from_iter(offsets);
        let is_absent = |write: &&Write| {
            let is_visible = write.fate == Fate::Committed || !read.is_committed;
            is_visible
                && write.offset >= start
                && read.offsets.contains(&write.offset)
                && !offsets.contains(&write.offset)
        };
        let absent: Vec<&Write> = log.writes.iter().filter(is_absent).collect();
        // Repacking removes aborted records. Compaction, claimed keys and queues each cause it.
        let keeps_aborted = subject.copy.is_none()
            && !log.cleanup.is_compacted
            && !self.has_claimed_keys(at.0)
            && (at == OUTPUT || !self.has(Feature::Queues));
        // A copy that ends inside a long chain of transactions aborts the unfinished ones.
        let is_cut = history["transactions"]["cut"].is_object();
        // A restore aborts the open transactions, so its compaction reaches the commits after them.
        let may_be_compacted = |write: &Write| {
            log.may_be_compacted(write)
                || (subject.copy == Some(Rewrite::Restore)
                    && self.model.without_open_transactions().logs[&at].may_be_compacted(write))
        };
        for write in &absent {
            let may_be_absent = match write.fate {
                Fate::Open => subject.copy.is_some(),
                Fate::Aborted => !keeps_aborted,
                Fate::Committed => {
                    may_be_compacted(write) || (is_cut && write.transaction.is_some())
                }
            };
            assert!(
                may_be_absent || log.is_discarded(write),
                "a consumer skips {write:?}, and gets {offsets:?}: {context}"
            );
        }
        absent
    }
}

async fn follower_bytes(site: &Site) -> u64 {
    let mut bytes = 0;
    for node in 0..site.cluster.nodes.len() {
        bytes += site.metric(node, "ottla_follower_fetched_bytes_total").await;
    }
    bytes
}
