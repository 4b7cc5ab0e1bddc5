//! `ottla backup create`: writes the records that no earlier snapshot has.

use super::snapshot::{RECORDS, SavedFile, SavedTopic, Snapshot, hex};
use super::storage::{Place, Storage};
use crate::declaration::{Declaration, topic_name};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::log_copy::{batches_of, end_of, read_batches};
use crate::output::Output;
use crate::size::{Size, counted};
use bytes::Bytes;
use clap::Args;
use client::{Client, Error, PartitionId, TopicName};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::Serialize;
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::interval;

/// A file ends once it has this much. It is in memory until it is written.
const FILE_BYTES: usize = 32 << 20;
/// Partitions that are read at once.
const PARTITIONS_AT_ONCE: usize = 4;
/// Files that were written since then are not removed: another backup that has not ended may need them.
const YOUNG: Duration = Duration::from_hours(24);
/// How much work is lost at most when a backup is broken off.
const NOTE_EVERY: Duration = Duration::from_mins(1);

/// Flags of `ottla backup create`.
#[derive(Debug, Args)]
pub(crate) struct CreateArgs {
    #[command(flatten)]
    place: Place,
    /// Afterwards remove all but the last N backups, and the records that only they have
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
}

/// What was made.
#[derive(Debug, Serialize)]
struct Created {
    snapshot: String,
    topics: usize,
    /// Of all its files.
    bytes: u64,
    /// Of those that were written now.
    bytes_written: u64,
    /// Backups that were removed for it.
    removed: Vec<String>,
}

/// A partition that is to be saved.
struct Work {
    topic: TopicName,
    partition: u32,
    /// The first offset to save, and the one after the last.
    from: u64,
    end: u64,
}

/// What the partitions share that are saved at once.
struct Run<'a> {
    client: &'a Client,
    to: &'a Storage,
    snapshot: Mutex<Snapshot>,
    written: Mutex<u64>,
}

/// Creates a backup of the cluster.
pub(super) async fn run(
    args: &CreateArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let to = args.place.open(true)?;
    let last = match Snapshot::names(&to).await?.last() {
        Some(name) => Some(Snapshot::read(&to, name).await?),
        None => None,
    };
    let cluster_id = client.cluster().await?.cluster_id;
    if let Some(last) = last.as_ref().filter(|last| last.cluster_id != cluster_id) {
        let message = format!(
            "{} has backups of another cluster ({}, and this is {cluster_id})",
            to.name(),
            last.cluster_id
        );
        return Err(Failure::new(Exit::Conflict, message).hint("each cluster needs its own place"));
    }
    // Before the ends of the partitions: so no group has read what the backup does not have.
    let cluster = Declaration::read(client, true).await?;
    let mut snapshot = Snapshot::begin(cluster_id, cluster);
    let there = to.list(RECORDS).await?.into_iter().map(|file| file.path).collect();
    let Planned { work, leaderless } = plan(client, last.as_ref(), &there, &mut snapshot).await?;
    let run = Run { client, to: &to, snapshot: Mutex::new(snapshot), written: Mutex::default() };
    let bar = output.spinner("reading");
    let saved = run.save_all(work, |written| bar.set_message(format!("{} written", Size(written))));
    let saved = saved.await;
    bar.finish_and_clear();
    let mut snapshot = run.snapshot.into_inner();
    if let Err(failure) = saved {
        // The next one goes on from there. If that fails too, the first reason is the one to tell.
        drop(snapshot.write(&to).await);
        return Err(failure);
    }
    if !leaderless.is_empty() {
        snapshot.write(&to).await?;
        let message = format!(
            "backup {} is not complete: it lacks what is new in {}, which has no leader",
            snapshot.name(),
            leaderless.join(", ")
        );
        return Err(Failure::new(Exit::Unavailable, message)
            .hint("the next backup goes on from there, once it has one"));
    }
    snapshot.is_complete = true;
    snapshot.write(&to).await?;
    let removed = match args.keep {
        Some(keep) => remove_old(&to, usize::try_from(keep).unwrap_or(usize::MAX)).await?,
        None => Vec::new(),
    };
    let created = Created {
        snapshot: snapshot.name(),
        topics: snapshot.topics.len(),
        bytes: snapshot.bytes(),
        bytes_written: run.written.into_inner(),
        removed,
    };
    output.done(&created, |it| {
        let (name, topics) = (&it.snapshot, counted(it.topics, "topic"));
        let (all, new) = (Size(it.bytes), Size(it.bytes_written));
        format!("backup {name}: {topics}, {all}, of which {new} are new")
    })?;
    Ok(Exit::Done)
}

/// What there is to do.
struct Planned {
    work: Vec<Work>,
    /// Partitions that cannot be read now.
    leaderless: Vec<String>,
}

/// What is to be read of each partition; the snapshot begins with what the last one has. Files that somebody has removed
/// from the place are written anew, as far as the cluster still has their records.
async fn plan(
    client: &Client,
    last: Option<&Snapshot>,
    there: &BTreeSet<String>,
    snapshot: &mut Snapshot,
) -> Result<Planned, Failure> {
    let (mut work, mut leaderless) = (Vec::new(), Vec::new());
    let names: Vec<String> = snapshot.cluster.topic_names().map(str::to_owned).collect();
    for name in names {
        let topic = topic_name(&name)?;
        let view = match client.describe(&topic).await {
            Err(error) if is_gone(&error) => continue,
            view => view?,
        };
        let before = last.and_then(|last| last.topics.get(&name)).filter(|it| it.id == view.id);
        let mut partitions = Vec::new();
        for (at, number) in view.partitions.iter().zip(0..) {
            let before = before.and_then(|topic| topic.partitions.get(partitions.len()));
            let mut saved = before.cloned().unwrap_or_default();
            if at.high_watermark.is_none() {
                leaderless.push(format!("{topic}-{number}"));
                partitions.push(saved);
                continue;
            }
            let ends = client.ends(&topic, PartitionId(at.partition)).await?;
            saved.log_start = ends.log_start;
            let is_there =
                |file: &SavedFile| there.contains(&file.path(topic.as_str(), view.id, number));
            saved.files.retain(|file| file.next > ends.log_start && is_there(file));
            let mut lacks = |from: u64, end: u64| {
                if from < end {
                    work.push(Work { topic: topic.clone(), partition: number, from, end });
                }
            };
            saved.next = ends.log_start;
            for file in &saved.files {
                lacks(saved.next, file.first);
                saved.next = saved.next.max(file.next);
            }
            lacks(saved.next, ends.high_watermark);
            partitions.push(saved);
        }
        snapshot.topics.insert(name, SavedTopic { id: view.id, partitions });
    }
    Ok(Planned { work, leaderless })
}

impl Run<'_> {
    /// Saves some partitions at a time, and notes now and then what is there already.
    async fn save_all(&self, work: Vec<Work>, progress: impl Fn(u64)) -> Result<(), Failure> {
        let mut waiting = work.into_iter();
        let mut running = FuturesUnordered::new();
        running.extend(waiting.by_ref().take(PARTITIONS_AT_ONCE).map(|work| self.save(work)));
        let mut notes = interval(NOTE_EVERY);
        notes.reset();
        let mut looks = interval(Duration::from_millis(500));
        loop {
            tokio::select! {
                saved = running.next() => match saved {
                    Some(saved) => {
                        saved?;
                        running.extend(waiting.next().map(|work| self.save(work)));
                    }
                    None => return Ok(()),
                },
                _ = notes.tick() => {
                    let so_far = self.snapshot.lock().clone();
                    so_far.write(self.to).await?;
                }
                _ = looks.tick() => progress(*self.written.lock()),
            }
        }
    }

    /// Reads a part of a partition, and writes file after file.
    async fn save(&self, work: Work) -> Result<(), Failure> {
        let Work { topic, partition, from, end } = work;
        let name = format!("{topic}-{partition}");
        let mut next = from;
        let mut file = OpenFile::default();
        while next < end {
            let fetched = read_batches(self.client, &topic, PartitionId(partition), next).await;
            let fetched = match fetched {
                Err(error) if error.range().is_some_and(|there| there.start > next) => {
                    // Retention was faster.
                    next = error.range().map_or(next, |there| there.start);
                    continue;
                }
                Err(error) if is_gone(&error) => break,
                fetched => fetched?,
            };
            for batch in batches_of(&name, fetched.batches)? {
                let first = u64::try_from(batch.base_offset()).unwrap_or(0);
                if end_of(&batch) <= next || first >= end {
                    continue;
                }
                next = end_of(&batch);
                file.push(first, next, batch.into_bytes());
                if file.bytes >= FILE_BYTES {
                    self.write(&topic, partition, std::mem::take(&mut file)).await?;
                }
            }
            // Where compaction left nothing, there is no batch to go by.
            next = next.max(fetched.next);
        }
        if file.bytes > 0 {
            self.write(&topic, partition, file).await?;
        }
        Ok(())
    }

    async fn write(
        &self,
        topic: &TopicName,
        partition: u32,
        file: OpenFile,
    ) -> Result<(), Failure> {
        let bytes = u64::try_from(file.bytes).unwrap_or(u64::MAX);
        let sha256 = hex(file.sum);
        let saved = SavedFile { first: file.first, next: file.next, bytes, sha256 };
        let of_topic = |snapshot: &Snapshot| snapshot.topics.get(topic.as_str()).map(|it| it.id);
        let id = of_topic(&self.snapshot.lock()).expect("it was planned");
        self.to.write(&saved.path(topic.as_str(), id, partition), file.pieces).await?;
        *self.written.lock() += bytes;
        let mut snapshot = self.snapshot.lock();
        let number = usize::try_from(partition).expect("at most a thousand");
        let topic = snapshot.topics.get_mut(topic.as_str());
        let place = topic.and_then(|topic| topic.partitions.get_mut(number));
        let place = place.expect("it was planned");
        place.next = place.next.max(saved.next);
        let at = place.files.partition_point(|file| file.first < saved.first);
        place.files.insert(at, saved);
        Ok(())
    }
}

/// A file that is not written yet.
#[derive(Default)]
struct OpenFile {
    first: u64,
    next: u64,
    bytes: usize,
    pieces: Vec<Bytes>,
    sum: Sha256,
}

impl OpenFile {
    fn push(&mut self, first: u64, next: u64, piece: Bytes) {
        if self.pieces.is_empty() {
            self.first = first;
        }
        self.next = next;
        self.bytes += piece.len();
        self.sum.update(&piece);
        self.pieces.push(piece);
    }
}

/// Whether a topic was deleted since the backup began.
fn is_gone(error: &Error) -> bool {
    matches!(error, Error::Refused { status: 404, .. })
}

/// Removes all but the last complete backups, and the files that none of those has. Gives the names of those that went.
async fn remove_old(to: &Storage, keep: usize) -> Result<Vec<String>, Failure> {
    let mut names = Snapshot::names(to).await?;
    let (mut needed, mut kept) = (BTreeSet::new(), BTreeSet::new());
    for name in names.iter().rev() {
        if kept.len() == keep {
            break;
        }
        let snapshot = Snapshot::read(to, name).await?;
        if snapshot.is_complete {
            needed.extend(snapshot.files().map(|(path, _)| path));
            kept.insert(name.clone());
        }
    }
    names.retain(|name| !kept.contains(name));
    // First the snapshots: one whose files are gone would be a promise that cannot be kept.
    for name in &names {
        Snapshot::remove(to, name).await?;
    }
    let young = Timestamp::now().as_millisecond() - i64::try_from(YOUNG.as_millis()).unwrap_or(0);
    let files = to.list(RECORDS).await?;
    for file in files.iter().filter(|file| file.written_ms < young && !needed.contains(&file.path))
    {
        to.remove(&file.path).await?;
    }
    Ok(names)
}
