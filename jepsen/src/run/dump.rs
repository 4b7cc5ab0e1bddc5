//! Reads a stopped node's replicas from its disk with `ottla log dump`, which does not modify them.

use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use serde::Deserialize;

use crate::client::payload;
use crate::history::{InvalidRecord, Key, Replica, TermStart};

/// The contents of a replica, and its records that the workload did not write.
pub type DumpedReplica = (Replica, Vec<InvalidRecord>);

/// A line of the dump: either a log's header, or a record of the preceding log.
#[derive(Deserialize)]
#[serde(untagged)]
enum Line {
    Log { log: String, log_start: u64, high_watermark: u64, terms: Vec<TermStart> },
    Record { offset: u64, value: Option<String> },
}

/// Reads all replicas of the main topic from a node's disk. Each partition is identified by its
/// records, which name the partition that they were written for. A partition of `tiered_topic` may
/// have no local records, so its name counts too. `only` restricts the dump to one log.
pub(super) fn dump(
    binary: &Path,
    node: &str,
    data: &Path,
    engine: &str,
    tiered_topic: Option<&str>,
    only: Option<&str>,
) -> io::Result<Vec<DumpedReplica>> {
    let mut child = Command::new(binary)
        .args(["log", "dump", "--records", "--format", "json", "--engine", engine, "--data"])
        .arg(data)
        .args(only.map(|log| format!("--log={log}")))
        .stdout(Stdio::piped())
        .spawn()?;
    let lines = BufReader::new(child.stdout.take().expect("standard output is piped"));
    let mut copies = Vec::new();
    let mut copy = None;
    for line in lines.lines() {
        match serde_json::from_str(&line?)? {
            Line::Log { log, log_start, high_watermark, terms } => {
                copies.extend(copy.take().and_then(DumpedLog::finish));
                let replica = Replica {
                    node: node.to_owned(),
                    log_start,
                    high_watermark,
                    terms,
                    complete: true,
                    ..Replica::default()
                };
                let evicted_key = tiered_topic.filter(|_| log_start > 0).and_then(|topic| {
                    log.strip_prefix(topic)?.strip_prefix('-')?.parse().ok().map(Key)
                });
                copy = Some(DumpedLog { replica, evicted_key, records: Vec::new() });
            }
            Line::Record { offset, value } => {
                let copy = copy.as_mut().expect("a log comes before its records");
                copy.records.push((offset, value.unwrap_or_default()));
            }
        }
    }
    copies.extend(copy.take().and_then(DumpedLog::finish));
    let status = child.wait()?;
    if !status.success() {
        return Err(io::Error::other(format!("log dump exited with {status}")));
    }
    copies.sort_by_key(|(replica, _)| replica.key);
    Ok(copies)
}

/// A log whose records are being read.
struct DumpedLog {
    replica: Replica,
    /// The partition, if it is tiered and has evicted records.
    evicted_key: Option<Key>,
    records: Vec<(u64, String)>,
}

impl DumpedLog {
    /// Returns the replica's contents, or `None` if it has no workload record and thus belongs to
    /// another topic.
    fn finish(self) -> Option<DumpedReplica> {
        let Self { mut replica, evicted_key, records } = self;
        replica.key = records.iter().find_map(|(_, text)| key_of(text)).or(evicted_key)?;
        let mut aliens = Vec::new();
        for (offset, text) in records {
            match payload::read(replica.key, offset, &text) {
                Ok(record) => replica.records.push(record),
                Err(alien) => aliens.push(alien),
            }
        }
        Some((replica, aliens))
    }
}

fn key_of(text: &str) -> Option<Key> {
    let key = Key(text.split('/').next()?.parse().ok()?);
    payload::read(key, 0, text).ok().map(|_| key)
}
