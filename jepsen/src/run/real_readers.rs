//! Lets real Kafka clients read the topics of the `transactions` workload, and compares their
//! records with the final state, which the checker holds to the history.
//!
//! `tests/clients/with-readers` provides the programs, and describes their input and output.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use rand::RngExt;
use rand::seq::IteratorRandom;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::Command;

use crate::client::Client;
use crate::cluster::{Cluster, security_dir};
use crate::fault::InjectionError;
use crate::history::Key;
use crate::history::transaction::{FinalState, Page, RecordId};
use crate::timeouts::ScaledDeadline;
use crate::workload::{FETCH_BYTES, FINAL_RNG_STREAM, seeded_rng};

/// How long a healthy cluster may take to name the leader of a partition.
const VIEW_TIMEOUT: Duration = Duration::from_mins(1);

/// One read to the end of a partition, by a new consumer.
#[derive(Clone)]
pub(super) struct Read<'a> {
    topic: String,
    partition: u32,
    /// The committed records of the whole partition.
    log: &'a Page,
    from: u64,
    is_committed: bool,
    fetch_bytes: i32,
    /// The rack of the follower to read from.
    rack: Option<String>,
}

/// Returns the programs that read with real clients.
pub(super) fn programs() -> Vec<PathBuf> {
    std::env::var_os("KAFKA_READERS").iter().flat_map(std::env::split_paths).collect()
}

/// Returns each combination of a partition, an isolation, a start, a fetch size and a replica.
pub(super) async fn plan<'a>(
    cluster: &Cluster,
    client: &Client,
    state: &'a FinalState,
    seed: u64,
) -> Result<Vec<Read<'a>>, String> {
    let mut rng = seeded_rng(seed, FINAL_RNG_STREAM);
    let mut reads = Vec::new();
    for (key, log) in state.logs.iter().filter(|(_, log)| log.stable > 0) {
        let (topic, partition) = client.transaction_partition(*key);
        let followers = followers(cluster, &topic, partition).await?;
        for is_committed in [true, false] {
            for fetch_bytes in FETCH_BYTES {
                for from in [0, rng.random_range(0..log.stable)] {
                    let topic = topic.clone();
                    let read =
                        Read { topic, partition, log, from, is_committed, fetch_bytes, rack: None };
                    if let Some(follower) = followers.iter().choose(&mut rng) {
                        reads.push(Read { rack: Some(cluster.rack_of(*follower)), ..read.clone() });
                    }
                    reads.push(read);
                }
            }
        }
    }
    Ok(reads)
}

async fn followers(cluster: &Cluster, topic: &str, partition: u32) -> Result<Vec<u64>, String> {
    let mut deadline = ScaledDeadline::after(VIEW_TIMEOUT);
    let found = deadline.until(async || {
        let view = cluster.admin.partitions(topic, VIEW_TIMEOUT).await.remove(&Key(partition));
        let view = view.filter(|view| view.in_sync.len() == view.replicas.len());
        let view = view.ok_or_else(|| format!("{topic}-{partition} is not in sync"))?;
        Ok(view.replicas.into_iter().filter(|id| Some(*id) != view.leader).collect())
    });
    found.await
}

/// Makes `reads` with one program. Returns the number of records that it has got.
pub(super) async fn check(
    program: &Path,
    cluster: &Cluster,
    reads: &[Read<'_>],
) -> Result<usize, InjectionError> {
    let violation =
        |what: String| InjectionError::Lasting(format!("{}: {what}", program.display()));
    let served_before = follower_bytes(cluster).await?;
    let mut child = command(program, cluster).spawn()?;
    let (mut stdin, stdout) = child.stdin.take().zip(child.stdout.take()).expect("both are pipes");
    for read in reads {
        stdin.write_all(format!("{read}\n").as_bytes()).await?;
    }
    drop(stdin);
    let mut lines = BufReader::new(stdout).lines();
    let mut count = 0;
    for read in reads {
        let mut records = Vec::new();
        loop {
            let line = lines.next_line().await?;
            let line = line.ok_or_else(|| violation(format!("it has not finished `{read}`")))?;
            if line == "end" {
                break;
            }
            let record = parse_record(&line);
            records.push(record.ok_or_else(|| io::Error::other(format!("not a record: {line}")))?);
        }
        read.compare(&records).map_err(|what| violation(format!("`{read}` {what}")))?;
        count += records.len();
    }
    let status = child.wait().await?;
    if !status.success() {
        return Err(violation(format!("it has exited with {status}")));
    }
    if reads.iter().any(|read| read.rack.is_some())
        && follower_bytes(cluster).await? == served_before
    {
        return Err(violation("no follower has served a read".to_owned()));
    }
    Ok(count)
}

fn command(program: &Path, cluster: &Cluster) -> Command {
    let servers: Vec<_> = cluster.nodes.iter().map(|node| node.site.kafka.to_string()).collect();
    let mut command = Command::new(program);
    command.arg(servers.join(",")).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
    if let (Some((user, password)), Some(node)) = (&cluster.security.user, cluster.nodes.first()) {
        command.env("KAFKA_CA", security_dir(&node.site).join("ca.crt"));
        command.env("KAFKA_MECHANISM", "SCRAM-SHA-256");
        command.env("KAFKA_USER", user).env("KAFKA_PASSWORD", password);
    }
    command
}

async fn follower_bytes(cluster: &Cluster) -> Result<u64, InjectionError> {
    let mut total = 0;
    for id in cluster.ids() {
        let counters = cluster.admin.counters(id, ["ottla_follower_fetched_bytes_total"]).await;
        let [bytes] = counters.map_err(InjectionError::Lasting)?;
        total += bytes;
    }
    Ok(total)
}

fn parse_record(line: &str) -> Option<(u64, RecordId)> {
    let mut words = line.split(' ');
    let offset = words.next()?.parse().ok()?;
    let value = BASE64_STANDARD.decode(words.next_back()?).ok()?;
    Some((offset, RecordId::parse(&String::from_utf8_lossy(&value))))
}

impl Read<'_> {
    /// Checks that `records` are the committed ones, and at most aborted ones besides.
    fn compare(&self, records: &[(u64, RecordId)]) -> Result<(), String> {
        if !records.is_sorted_by(|earlier, later| earlier.0 < later.0) {
            return Err("has repeated or reordered records".to_owned());
        }
        let mut others: BTreeSet<_> = records.iter().collect();
        for record @ (offset, id) in &self.log.records {
            if *offset >= self.from && !others.remove(record) {
                return Err(format!("has skipped record {id} at offset {offset}"));
            }
        }
        // The id does not identify an aborted record: the retry of an HTTP transaction aborts the
        // earlier attempt, and commits the same records at other offsets.
        match others.into_iter().find(|(offset, _)| self.is_committed || *offset < self.from) {
            Some((offset, id)) => Err(format!("has wrongly got record {id} at offset {offset}")),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Read<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, log, from, fetch_bytes, .. } = self;
        let isolation = if self.is_committed { "read_committed" } else { "read_uncommitted" };
        let rack = self.rack.as_deref().unwrap_or("-");
        write!(f, "{topic} {partition} {from} {} {isolation} {fetch_bytes} {rack}", log.stable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_uncommitted_read_may_differ_and_only_by_aborted_records() {
        let [first, second, aborted, last] = [0, 2, 4, 6].map(|at| (at, RecordId(at + 1, 0)));
        let log = &Page { records: vec![first, second, last], ..Page::default() };
        for is_committed in [true, false] {
            let topic = String::new();
            let read = Read {
                topic,
                partition: 0,
                log,
                from: 1,
                is_committed,
                fetch_bytes: 1,
                rack: None,
            };
            assert_eq!(read.compare(&[second, last]), Ok(()));
            assert_eq!(read.compare(&[second, aborted, last]).is_err(), is_committed);
            let first_attempt = (aborted.0, last.1);
            assert_eq!(read.compare(&[second, first_attempt, last]).is_err(), is_committed);
            assert!(read.compare(&[second]).unwrap_err().contains("skipped record 7.0"));
            assert!(read.compare(&[second, second, last]).is_err());
            assert!(read.compare(&[first, second, last]).is_err());
        }
    }
}
