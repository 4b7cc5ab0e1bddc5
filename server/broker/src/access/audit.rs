//! The audit log: one JSON line per action, with the user, address and outcome, written to a
//! size-rotated file or to a topic. Auditing never delays a request: lines that cannot be written
//! in time are dropped and counted.

use crate::cluster::{Cluster, NewTopic};
use crate::replicas::{AppendOptions, Fetch, Idempotence, NewRecord, Replicas};
use jiff::Timestamp;
use protocol::batch::Compression;
use protocol::{PartitionId, TopicName};
use raft::Acks;
use serde::Serialize;
use server_core::error::{Error, ErrorKind};
use server_core::partition::{FetchFrom, Freshness};
use server_core::security::UserName;
use server_core::security::terminal::escape_json;
use server_core::tasks::{Tasks, blocking};
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

/// The maximum number of lines queued for one sink.
const QUEUE_MAX: usize = 4096;
/// The size in bytes at which the file is rotated.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// The number of rotated files to keep.
const FILES_MAX: u32 = 4;
/// The length at which an action is truncated, because any client can send an arbitrarily long
/// path.
const ACTION_BYTES_MAX: usize = 1024;
/// `retention.bytes` of an auto-created audit topic. It is bounded because any client can generate
/// lines.
const TOPIC_BYTES_MAX: u64 = 1 << 30;
/// The timeout for writing lines to the audit topic.
const TOPIC_WRITE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a stopping node waits for its queued lines to be written.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// The largest batch, once decompressed, that is searched for an application's records.
const SAMPLE_BYTES_MAX: usize = 4 << 20;

/// The outcome of an audited request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditOutcome {
    /// The request succeeded.
    Done,
    /// The request was authorized, but failed.
    Failed,
    /// The request was authorized. Only its response has the outcome of each of its parts.
    Allowed,
    /// The request was denied.
    Denied,
}

/// One line of the audit log.
#[derive(Debug, Clone, Serialize)]
struct Line {
    time: String,
    user: String,
    from: IpAddr,
    interface: &'static str,
    action: String,
    outcome: AuditOutcome,
    /// The number of lines dropped before this one.
    #[serde(skip_serializing_if = "is_zero")]
    left_out: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde gives a reference")]
fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// A destination for audit lines.
pub(super) enum Sink {
    File(PathBuf),
    /// A topic, which is created if it does not exist. Records are keyed by user name.
    Topic(TopicName, Arc<Replicas>, Arc<Cluster>),
}

/// The audit log. Each sink has its own queue, so that a leaderless topic does not block the file.
#[derive(Debug, Default)]
pub(super) struct AuditLog(Vec<Queue>);

#[derive(Debug)]
struct Queue {
    /// The kind of sink, for messages.
    sink: &'static str,
    lines: mpsc::Sender<Line>,
    unwritten: Arc<Unwritten>,
}

/// Counts the lines that are neither written to a sink nor reported there in `left_out`.
#[derive(Debug, Default)]
struct Unwritten {
    /// The dropped lines, which the next queued line will count.
    dropped: AtomicU64,
    /// The lines that are queued or being written, and the dropped ones that they count.
    pending: watch::Sender<u64>,
}

impl Line {
    /// Serializes the line so that it is safe to print to a terminal.
    fn to_json(&self) -> String {
        escape_json(&serde_json::to_string(self).expect("plain data")).into_owned()
    }
}

impl AuditLog {
    /// Starts a task for each sink.
    pub(super) fn start(sinks: impl Iterator<Item = Sink>, tasks: &Tasks) -> Self {
        let start_sink = |sink| {
            let (lines, receiver) = mpsc::channel(QUEUE_MAX);
            let unwritten = Arc::default();
            let kind = if matches!(sink, Sink::File(_)) { "file" } else { "topic" };
            tasks.spawn("audit", run_sink(sink, receiver, Arc::clone(&unwritten)));
            Queue { sink: kind, lines, unwritten }
        };
        Self(sinks.map(start_sink).collect())
    }

    /// Returns whether any sink is configured.
    pub(super) fn is_enabled(&self) -> bool {
        !self.0.is_empty()
    }

    pub(super) fn record(
        &self,
        user: &UserName,
        from: IpAddr,
        interface: &'static str,
        mut action: String,
        outcome: AuditOutcome,
    ) {
        action.truncate(action.floor_char_boundary(ACTION_BYTES_MAX));
        let time = Timestamp::now().to_string();
        let user = user.to_string();
        let line = Line { time, user, from, interface, action, outcome, left_out: 0 };
        for Queue { lines, unwritten, .. } in &self.0 {
            let Ok(slot) = lines.try_reserve() else {
                unwritten.dropped.fetch_add(1, Ordering::Relaxed);
                continue;
            };
            let left_out = unwritten.dropped.swap(0, Ordering::Relaxed);
            unwritten.pending.send_modify(|pending| *pending += left_out + 1);
            slot.send(Line { left_out, ..line.clone() });
        }
    }

    /// Waits for the queued lines before the node stops. Logs the number of unwritten ones, because
    /// no later line will count them.
    pub(super) async fn flush(&self) {
        let deadline = Instant::now() + FLUSH_TIMEOUT;
        for Queue { sink, unwritten, .. } in &self.0 {
            let mut pending = unwritten.pending.subscribe();
            drop(timeout_at(deadline, pending.wait_for(|pending| *pending == 0)).await);
            let left_out = *pending.borrow() + unwritten.dropped.load(Ordering::Relaxed);
            if left_out > 0 {
                tracing::error!(left_out, "the audit {sink} may lack the last lines of this node");
            }
        }
    }
}

async fn run_sink(sink: Sink, mut receiver: mpsc::Receiver<Line>, unwritten: Arc<Unwritten>) {
    let mut lines = Vec::new();
    let mut is_error_logged = false;
    let mut is_sampled = false;
    while receiver.recv_many(&mut lines, QUEUE_MAX).await > 0 {
        let count = lines.iter().map(|line| line.left_out + 1).sum();
        let written = sink.write(std::mem::take(&mut lines)).await;
        if let Err(error) = &written {
            unwritten.dropped.fetch_add(count, Ordering::Relaxed);
            if !is_error_logged {
                tracing::error!("the audit log cannot be written: {error}");
            }
        }
        unwritten.pending.send_modify(|pending| *pending -= count);
        is_error_logged = written.is_err();
        if let (Sink::Topic(name, replicas, _), Ok(()), false) = (&sink, &written, is_sampled) {
            // Only a warning, because several systems may share an audit topic on purpose.
            let sampled = Box::pin(starts_with_other_records(name, replicas)).await;
            is_sampled = sampled.is_ok();
            if matches!(sampled, Ok(true)) {
                tracing::warn!(
                    "the audit topic {name} has records that are not audit lines. If an \
                     application uses it, give --audit-topic another name"
                );
            }
        }
    }
}

impl Sink {
    async fn write(&self, lines: Vec<Line>) -> io::Result<()> {
        match self {
            Self::File(path) => {
                let file = path.clone();
                let written = blocking(move || write_file(&file, &lines)).await?;
                written.map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
            }
            Self::Topic(name, replicas, cluster) => {
                let produced = Box::pin(produce(name, replicas, cluster, &lines)).await;
                produced.map_err(|error| io::Error::other(format!("topic {name}: {error}")))
            }
        }
    }
}

async fn produce(
    name: &TopicName,
    replicas: &Replicas,
    cluster: &Cluster,
    lines: &[Line],
) -> Result<(), Error> {
    cluster.standing().await_caught_up().await;
    let deadline = Instant::now() + TOPIC_WRITE_TIMEOUT;
    if cluster.metadata().topic(name).is_err() {
        let topic = NewTopic {
            name: name.clone(),
            partitions: Some(1),
            replication_factor: None,
            config: BTreeMap::from([("retention.bytes".to_owned(), TOPIC_BYTES_MAX.to_string())]),
            validate_only: false,
        };
        cluster.create_topic(topic, deadline).await?;
    }
    if cluster.metadata().topic(name).is_ok_and(|topic| topic.settings.cleaning().is_some()) {
        let message = "it is compacted, which would keep only the last line of each user. Set its \
                       cleanup.policy to delete, or give --audit-topic another name";
        return Err(Error::new(ErrorKind::InvalidRequest, message));
    }
    let mut append = replicas.append(name.clone(), None, Compression::None, Idempotence::None)?;
    for line in lines {
        let value = line.to_json().into_bytes();
        let key = Some(line.user.as_bytes());
        let value = Some(value.as_slice());
        append.push(
            NewRecord { partition: None, timestamp: None, key, value },
            &std::iter::empty(),
        )?;
    }
    let sent =
        append.send(AppendOptions { acks: Acks::Quorum, expected_end: None, deadline }).await?;
    sent.records(Acks::Quorum).try_for_each(|record| record.offset.map(drop).map_err(Error::clone))
}

/// Returns whether the oldest batch of the topic's first partition has anything but audit lines.
async fn starts_with_other_records(name: &TopicName, replicas: &Replicas) -> Result<bool, Error> {
    let fetch = Fetch {
        topic: name.clone(),
        partition: PartitionId(0),
        from: FetchFrom::Earliest,
        bytes_max: 1,
        bytes_min: 0,
        wait: Duration::ZERO,
        freshness: Freshness::Linearizable,
    };
    let is_line = |value: &[u8]| {
        serde_json::from_slice::<serde_json::Value>(value)
            .is_ok_and(|line| line.get("interface").is_some() && line.get("outcome").is_some())
    };
    let batches = replicas.fetch(fetch).await?.batches;
    let mut records =
        batches.iter().flat_map(|batch| batch.records(SAMPLE_BYTES_MAX).unwrap_or_default());
    Ok(records.any(|record| !record.value.as_deref().is_some_and(is_line)))
}

fn write_file(path: &Path, lines: &[Line]) -> io::Result<()> {
    if fs::metadata(path).is_ok_and(|file| file.len() >= FILE_BYTES_MAX) {
        let rotated = |number: u32| path.with_added_extension(number.to_string());
        for number in (1..FILES_MAX).rev() {
            if rotated(number).exists() {
                fs::rename(rotated(number), rotated(number + 1))?;
            }
        }
        fs::rename(path, rotated(1))?;
    }
    let mut text = Vec::new();
    for line in lines {
        text.extend_from_slice(line.to_json().as_bytes());
        text.push(b'\n');
    }
    open(path)?.write_all(&text)
}

/// Fails if the audit file is misconfigured. A full disk is no reason to keep a node from starting.
pub fn check_audit_file(path: &Path) -> io::Result<()> {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    // Opening a named pipe would block until it has a reader.
    if fs::metadata(path).is_ok_and(|file| file.file_type().is_fifo()) {
        return Ok(());
    }
    match open(path) {
        Err(error) if !matches!(error.kind(), StorageFull | QuotaExceeded) => {
            let message = format!("cannot open the audit file {}: {error}", path.display());
            Err(io::Error::new(io::ErrorKind::InvalidInput, message))
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn audit_lines_are_json_objects_and_a_full_queue_does_not_block() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let tasks = Tasks::new();
        let audit = AuditLog::start([Sink::File(path.clone())].into_iter(), &tasks);
        let user = UserName::new("eve").unwrap();
        let from = "10.0.0.1".parse().unwrap();
        for number in 0..=QUEUE_MAX {
            let action = format!("delete topic {number}");
            audit.record(&user, from, "http", action, AuditOutcome::Denied);
        }
        drop(audit);
        while !tasks.running().is_empty() {
            tokio::task::yield_now().await;
        }
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(text.lines().count(), QUEUE_MAX, "the last line was dropped");
        let first: serde_json::Value = serde_json::from_str(text.lines().next().unwrap()).unwrap();
        assert_eq!((&first["user"], &first["outcome"]), (&"eve".into(), &"denied".into()));
    }

    #[test]
    fn a_file_that_cannot_be_opened_is_refused_by_name() {
        let dir = tempfile::tempdir().unwrap();
        check_audit_file(&dir.path().join("audit.log")).unwrap();
        for path in [dir.path().join("missing/audit.log"), dir.path().to_owned()] {
            let error = check_audit_file(&path).unwrap_err().to_string();
            assert!(error.contains(path.to_str().unwrap()), "{error}");
        }
    }

    #[test]
    fn audit_file_is_rotated_at_the_size_limit() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        for _ in 0..FILES_MAX + 2 {
            open(&path).unwrap().set_len(FILE_BYTES_MAX).unwrap();
            write_file(&path, &[]).unwrap();
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 5);
    }
}
