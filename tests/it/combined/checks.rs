//! Compares the source cluster with the model.

use super::Feature;
use super::consumers::Read;
use super::model::{At, Fate, Log, Page, Write};
use super::world::{SEGMENT_BYTES, World, agree, read_whole_partition};
use crate::harness::history::{History, is_saved};
use crate::kafka::fetch_sessions::SessionReader;
use protocol::kafka::ErrorCode;
use protocol::kafka::offset_for_leader_epoch::{
    OffsetForLeaderPartition, OffsetForLeaderTopic, Request,
};
use serde_json::Value;
use std::collections::BTreeSet;

impl World {
    pub async fn check(&mut self) {
        self.note("check");
        for (at, log) in &self.model.logs {
            agree(&format!("{at:?}"), async || self.check_partition(*at, log).await).await;
        }
        for at in self.model.logs.keys().copied().collect::<Vec<_>>() {
            self.check_epochs(at).await;
        }
        self.sample_reads(self.source_subject()).await;
        self.check_sessions().await;
        self.check_schemas(&self.source).await;
        if self.has(Feature::Queues) {
            self.check_queue().await;
        }
        self.compare_replicas().await;
        self.diagnose_partitions().await;
        self.check_events().await;
    }

    /// Checks that every node still lists the events of the last check, or a gap in their place.
    async fn check_events(&mut self) {
        let cluster = &self.source.cluster;
        let mut stored = Vec::new();
        for node in 0..cluster.nodes.len() {
            let history = History::complete(cluster, node).await;
            for event in &self.events {
                assert!(history.accounts_for(event), "{event:?} is missing: {history:#?}");
            }
            stored = history.events;
        }
        // Do not require outage events to persist, because another observer's report may replace
        // them.
        stored.retain(|it| !["broker-silent", "broker-back", "crashed"].contains(&&*it.kind));
        stored.retain(|event| is_saved(cluster, event));
        self.events = stored;
    }

    /// Checks that all replicas agree, and that no earlier comparison has raised an alarm.
    async fn compare_replicas(&self) {
        agree("the comparison of the replicas", async || {
            let output = self.source.run("cluster compare").await;
            let logs = self.source.cluster.logs();
            assert_eq!(logs.lines().find(|line| line.contains("replicas differ")), None);
            if output.code == 0 { Ok(()) } else { Err(format!("{output:?}")) }
        })
        .await;
    }

    /// Checks that no step has left a replica with a finding.
    async fn diagnose_partitions(&self) {
        for (topic, partition) in self.model.logs.keys() {
            let path = format!("/v1/cluster/diagnosis?log={topic}-{partition}");
            agree(&path, async || {
                let diagnosis = self.source.get(&path).await;
                if diagnosis["healthy"] == true { Ok(()) } else { Err(diagnosis.to_string()) }
            })
            .await;
        }
    }

    /// Compares the committed records of every replica with the model.
    pub async fn read_every_replica(&self) {
        for at in self.model.logs.keys() {
            let Some(read) = self.plan_reads(self.source_subject(), *at).await.pop() else {
                continue;
            };
            let view = self.partition_view(*at).await;
            for replica in view["replicas"].as_array().unwrap() {
                let follower = replica.as_u64().filter(|_| *replica != view["leader"]);
                self.check_read(self.source_subject(), &Read { follower, ..read.clone() }).await;
            }
        }
    }

    /// Fails unless transactional batches pass through the pacer. It writes new ones, because a
    /// restart resets the counter.
    pub async fn check_pacing(&mut self) {
        agree("pacing", async || {
            self.write_in_transaction().await;
            for node in 0..self.source.cluster.nodes.len() {
                if self.source.metric(node, "ottla_raft_proposals_paced_total").await > 0 {
                    return Ok(());
                }
            }
            Err("no batch was paced".to_owned())
        })
        .await;
    }

    /// Checks the records of a partition, and then the numbers that follow from them.
    async fn check_partition(&self, at: At, log: &Log) -> Result<(), String> {
        let page =
            read_whole_partition(&self.source, at).await.ok_or("the partition is missing")?;
        for record in &page.records {
            log.assert_readable(at, record);
        }
        log.check_complete(&page, u64::MAX)?;
        if page.start < log.trimmed {
            return Err(format!(
                "the log starts at {} after a trim to {}",
                page.start, log.trimmed
            ));
        }
        self.check_keys(at, log, &page).await?;
        let offsets = page.offsets();
        let counts = self.source.get(&format!("/v1/topics/{}/counts", at.0)).await;
        if counts["partitions"][at.1]["records"] != offsets.len() {
            return Err(format!("{counts} does not count {offsets:?}"));
        }
        for (group, offset) in &log.offsets {
            let view = self.source.get(&format!("/v1/groups/{group}/lag")).await;
            let is_partition = |it: &&Value| it["topic"] == at.0 && it["partition"] == at.1;
            let row = view["partitions"].as_array().unwrap().iter().find(is_partition);
            let lag = offsets.range(offset..).count();
            if row.is_none_or(|row| row["committed"] != *offset || row["lag"] != lag) {
                return Err(format!(
                    "{group} has committed {offset}, with a lag of {lag}: {row:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that the histories of a few keys have the committed records of `page`, and no others
    /// before the first open transaction.
    async fn check_keys(&self, at: At, log: &Log, page: &Page) -> Result<(), String> {
        let (topic, partition) = at;
        let open = log.writes.iter().find(|write| write.fate == Fate::Open);
        let is_stable =
            |it: &&Value| open.is_none_or(|open| it["offset"].as_u64() < Some(open.offset));
        let keys: BTreeSet<&str> = log.writes.iter().map(|write| write.key.as_str()).collect();
        for (node, key) in (0..self.source.cluster.nodes.len()).zip(keys) {
            // A linearizable read would wait for the open transaction.
            let read = if open.is_some() { "leader" } else { "linearizable" };
            let query = format!("partition={partition}&read={read}&max_records=10000");
            let line = format!("GET topics/{topic}/keys/{key}/records?{query}");
            let (status, history) = self.send(node, &line, None, &Value::Null).await;
            if open.is_none() && history["retriable"] == true {
                return Err(format!("{line}: {history}"));
            }
            assert_eq!(status, 200, "{line}: {history}");
            let records = history["records"].as_array().unwrap();
            for record in records {
                assert_eq!(log.write_of(at, record).fate, Fate::Committed, "{line}: {record}");
            }
            let expected = page.records.iter().filter(|record| record["key"] == key);
            let count = if history["next"].is_null() { usize::MAX } else { records.len() };
            if !records.iter().filter(is_stable).eq(expected.take(count)) {
                return Err(format!("{line} differs from {:?}: {history}", page.offsets()));
            }
        }
        Ok(())
    }

    /// Checks that the fetch sessions report everything that has changed since the last check.
    async fn check_sessions(&mut self) {
        if self.sessions.is_empty() {
            self.sessions = self.connect().await.into_iter().map(SessionReader::new).collect();
        }
        for session in &mut self.sessions {
            agree("a fetch session", async || {
                for (topic, index) in self.model.logs.keys() {
                    let partition = (*index).try_into().unwrap();
                    let error = session.error_of(topic, partition);
                    if error.is_none_or(|error| error == ErrorCode::OFFSET_OUT_OF_RANGE) {
                        let view = self.source.get(&format!("/v1/topics/{topic}")).await;
                        let start = view["partitions"][index]["log_start_offset"].as_i64();
                        session.seek(topic, partition, start.ok_or("no leader")?);
                    }
                }
                session.poll(0).await;
                session.check_up_to_date().await
            })
            .await;
        }
    }

    /// Checks that no leader epoch ends below an offset that a consumer may have reached in it.
    async fn check_epochs(&mut self, at: At) {
        let view = self.partition_view(at).await;
        if let (Some(epoch), Some(end)) =
            (view["leader_epoch"].as_u64(), view["high_watermark"].as_u64())
        {
            self.model.log(at).epoch_ends.insert(epoch, end);
        }
        let mut connections = self.connect().await;
        for (epoch, reached) in &self.model.logs[&at].epoch_ends {
            let partition = OffsetForLeaderPartition {
                partition: at.1.try_into().unwrap(),
                leader_epoch: (*epoch).try_into().unwrap(),
                ..Default::default()
            };
            let topics =
                vec![OffsetForLeaderTopic { topic: at.0.to_owned(), partitions: vec![partition] }];
            let request = Request { topics, ..Default::default() };
            agree("a leader reports the end of an epoch", async || {
                let response = connections[0].call(3, &request).await;
                let end = &response.topics[0].partitions[0];
                if end.error_code != 0 {
                    connections.rotate_left(1);
                    return Err(format!("{end:?}"));
                }
                assert!(
                    end.end_offset >= reached.cast_signed(),
                    "{at:?} reached {reached} in epoch {epoch}: {end:?}"
                );
                Ok(())
            })
            .await;
        }
    }

    /// Checks that compaction and retention bound the size of each log, whatever has passed through
    /// it.
    pub async fn check_sizes(&mut self) {
        for at in self.model.logs.keys().copied().collect::<Vec<_>>() {
            let cleanup = self.model.log(at).cleanup;
            let bound = if cleanup.is_compacted {
                // Append a record, so that the compaction lag applies to the entries before it.
                let batch = vec![self.writers.draft("hot", 0)];
                self.produce_batch(at, batch).await;
                let log = self.model.log(at);
                let live = log.readable().filter(|write| !log.may_be_compacted(write));
                3 * live.map(Write::bytes_max).sum::<u64>() + 2 * SEGMENT_BYTES
            } else if let Some(bytes) = cleanup.bytes {
                bytes + 3 * SEGMENT_BYTES
            } else {
                continue;
            };
            agree(&format!("the size of {at:?}"), async || {
                let size =
                    self.partition_view(at).await["size_bytes"].as_u64().ok_or("no leader")?;
                if size > bound { Err(format!("{size} bytes exceed {bound}")) } else { Ok(()) }
            })
            .await;
        }
    }

    pub async fn partition_view(&self, at: At) -> Value {
        let (topic, partition) = at;
        self.source.get(&format!("/v1/topics/{topic}")).await["partitions"][partition].take()
    }
}
