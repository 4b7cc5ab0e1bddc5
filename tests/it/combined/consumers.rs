//! The Kafka consumers that read a partition: one that is built in and filters as real clients do,
//! and the real clients that `tests/clients/with-readers` provides.

use super::model::At;
use crate::copies::site::Site;
use crate::harness::cli::output_of;
use crate::harness::eventually;
use crate::kafka::filtering::{batches, delivered_batches};
use crate::kafka::{Connection, FETCH, fetch_request};
use base64::prelude::{BASE64_STANDARD, Engine};
use protocol::kafka::ErrorCode;
use serde_json::{Value, json};
use std::io::{Seek, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;

/// One read by a new consumer.
#[derive(Debug, Clone)]
pub struct Read {
    pub at: At,
    pub offsets: Range<u64>,
    pub is_committed: bool,
    pub fetch_bytes: i32,
    /// The id of the follower to read from, which is alone in its rack.
    pub follower: Option<u64>,
}

impl Read {
    fn rack(&self) -> Option<String> {
        self.follower.map(|id| format!("rack-{id}"))
    }

    /// Reads with the built-in consumer. Each record also names the `node` that has served it, and
    /// tells whether its batch is `transactional`.
    pub async fn run(&self, site: &Site) -> Vec<Value> {
        let mut request = fetch_request(0, 100);
        request.isolation_level = self.is_committed.into();
        request.rack_id = self.rack().unwrap_or_default();
        request.topics[0].topic = self.at.0.into();
        request.topics[0].partitions[0].partition = self.at.1.try_into().unwrap();
        request.topics[0].partitions[0].partition_max_bytes = self.fetch_bytes;
        let mut nodes = Vec::new();
        for node in &site.cluster.nodes {
            nodes.push((node.id, Connection::connect(&node.kafka).await));
        }
        let mut records = Vec::new();
        let mut next = self.offsets.start;
        eventually(&format!("a consumer reaches the end of {self:?}"), async || {
            while next < self.offsets.end {
                request.topics[0].partitions[0].fetch_offset = next.cast_signed();
                let (node, connection) = &mut nodes[0];
                let response = connection.call(FETCH, &request).await;
                let data = &response.responses[0].partitions[0];
                if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
                    next = next.max(log_start(site, self.at).await);
                    return None;
                }
                if data.error_code != 0 || data.preferred_read_replica >= 0 {
                    nodes.rotate_left(1);
                    return None;
                }
                for batch in delivered_batches(data) {
                    for record in &batch.decode(1 << 20).unwrap() {
                        let record = record.unwrap();
                        let offset = record.offset.cast_unsigned();
                        if (next..self.offsets.end).contains(&offset) {
                            let mut record =
                                as_json(offset, record.timestamp, record.key, record.value);
                            record["node"] = (*node).into();
                            record["transactional"] = batch.is_transactional().into();
                            records.push(record);
                        }
                    }
                }
                next = batches(data).last()?.next_offset().cast_unsigned();
            }
            Some(())
        })
        .await;
        records
    }
}

/// Returns the current offsets of a partition.
pub async fn history(site: &Site, (topic, partition): At) -> Value {
    site.get(&format!("/v1/topics/{topic}/partitions/{partition}/history")).await
}

pub async fn log_start(site: &Site, at: At) -> u64 {
    history(site, at).await["ends"]["log_start_offset"].as_u64().unwrap()
}

/// Returns the programs that read with real clients.
pub fn real_clients() -> Vec<PathBuf> {
    std::env::var_os("KAFKA_READERS").iter().flat_map(std::env::split_paths).collect()
}

/// Returns the records that a real client gets in each of `reads`.
pub async fn run_client(program: &Path, site: &Site, reads: &[Read]) -> Vec<Vec<Value>> {
    let mut input = tempfile::tempfile().unwrap();
    for read in reads {
        let Read { at: (topic, partition), offsets: Range { start, end }, fetch_bytes, .. } = read;
        let isolation = if read.is_committed { "read_committed" } else { "read_uncommitted" };
        let rack = read.rack().unwrap_or_else(|| "-".to_owned());
        writeln!(input, "{topic} {partition} {start} {end} {isolation} {fetch_bytes} {rack}")
            .unwrap();
    }
    input.rewind().unwrap();
    let servers: Vec<&str> = site.cluster.nodes.iter().map(|node| node.kafka.as_str()).collect();
    let mut command = Command::new(program);
    command.arg(servers.join(",")).stdin(input);
    let output = output_of(command).await;
    assert!(
        output.status.success(),
        "{}: {}",
        program.display(),
        String::from_utf8_lossy(&output.stderr)
    );
    let mut results = Vec::new();
    let mut records = Vec::new();
    for line in str::from_utf8(&output.stdout).unwrap().lines() {
        if line == "end" {
            results.push(std::mem::take(&mut records));
            continue;
        }
        let words: Vec<&str> = line.split(' ').collect();
        let [key, value] = [words[2], words[3]]
            .map(|word| (word != "-").then(|| BASE64_STANDARD.decode(word).unwrap()));
        records.push(as_json(
            words[0].parse().unwrap(),
            words[1].parse().unwrap(),
            key.as_deref(),
            value.as_deref(),
        ));
    }
    assert_eq!(results.len(), reads.len(), "{} has not made every read", program.display());
    results
}

/// Returns a record as the HTTP API shows it.
fn as_json(offset: u64, timestamp: i64, key: Option<&[u8]>, value: Option<&[u8]>) -> Value {
    let [key, value] = [key, value].map(|bytes| bytes.map(String::from_utf8_lossy));
    json!({ "offset": offset, "timestamp": timestamp, "key": key, "value": value })
}
