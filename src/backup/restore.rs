//! `ottla backup restore`: topics, their records with the offsets that they had, and what consumer groups had committed.

use super::snapshot::{SavedPartition, SavedTopic, Snapshot};
use super::storage::{Place, Storage};
use crate::declaration::{Declaration, topic_name};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::log_copy::{LogCopy, batches_of, end_of};
use crate::output::Output;
use crate::size::{Size, counted};
use crate::topic;
use clap::Args;
use client::{Client, PartitionId, TopicName};
use futures::{StreamExt, TryStreamExt};
use indicatif::ProgressBar;
use protocol::api::PartitionView;
use protocol::batch::{BatchError, Compression, RecordBatch};
use protocol::timestamp;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// Partitions that are written at once. Of each one file is in memory.
const PARTITIONS_AT_ONCE: usize = 4;
/// The most that a batch inflates to when it is cut in the middle.
const INFLATED_BYTES_MAX: usize = 256 << 20;

/// Flags of `ottla backup restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    place: Place,
    /// Which one; else the newest that is complete
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
    /// Only this topic; may be given several times
    #[arg(long, value_name = "NAME", value_parser = topic::name)]
    topic: Vec<TopicName>,
    /// End each partition before its first record of this time (RFC 3339, or milliseconds since 1970)
    #[arg(long, value_name = "TIME", value_parser = timestamp::parse)]
    until: Option<i64>,
    /// Show what would be done, and do nothing
    #[arg(long)]
    dry_run: bool,
}

/// What was brought back.
#[derive(Debug, Serialize)]
struct Restored {
    snapshot: String,
    topics: usize,
    partitions: usize,
    records: u64,
    bytes: u64,
}

/// What would be brought back.
#[derive(Debug, Serialize)]
struct Planned {
    snapshot: String,
    dry_run: bool,
    /// Of files whose records are there in part, all counts.
    bytes_max: u64,
}

/// A partition to bring back.
struct Work<'a> {
    name: TopicName,
    topic: &'a SavedTopic,
    number: u32,
    saved: &'a SavedPartition,
    is_compacted_only: bool,
}

/// What the partitions share that are written at once.
struct Run<'a> {
    client: &'a Client,
    from: &'a Storage,
    until: Option<i64>,
    records: AtomicU64,
    bytes: AtomicU64,
    bar: ProgressBar,
}

/// Restores a backup into the cluster.
pub(super) async fn run(
    args: &RestoreArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let from = args.place.open(false)?;
    let snapshot = Snapshot::choose(&from, args.snapshot.as_deref()).await?;
    let mut wanted = snapshot.cluster.clone();
    wanted.keep_topics(&args.topic)?;
    let brokers = client.cluster().await?.brokers.len();
    wanted.fit(u32::try_from(brokers).unwrap_or(u32::MAX));
    let mut groups = wanted.take_offsets();
    wanted.clone().settle(client, args.dry_run, output).await?;
    let work = work(&snapshot, &wanted)?;
    if args.dry_run {
        let bytes_max = missing_bytes(&work, client).await?;
        let planned = Planned { snapshot: snapshot.name(), dry_run: true, bytes_max };
        output.result(&planned, planned_text)?;
        return Ok(Exit::Done);
    }
    let (topics, partitions) = (wanted.topic_names().count(), work.len());
    let run = Run {
        client,
        from: &from,
        until: args.until,
        records: AtomicU64::default(),
        bytes: AtomicU64::default(),
        bar: output.spinner("writing"),
    };
    let restoring = futures::stream::iter(&work).map(|work| run.restore(work));
    let ends: BTreeMap<(String, u32), u64> =
        restoring.buffer_unordered(PARTITIONS_AT_ONCE).try_collect().await?;
    run.bar.finish_and_clear();
    // A group may have read what `--until` leaves out.
    groups.limit_offsets(|topic, partition| ends.get(&(topic.to_owned(), partition)).copied());
    groups.settle(client, false, output).await?;
    let restored = Restored {
        snapshot: snapshot.name(),
        topics,
        partitions,
        records: run.records.into_inner(),
        bytes: run.bytes.into_inner(),
    };
    output.done(&restored, |it| {
        let (records, size) = (counted(it.records, "record"), Size(it.bytes));
        let (topics, partitions) =
            (counted(it.topics, "topic"), counted(it.partitions, "partition"));
        format!("restored {}: {records} ({size}) in {topics}, {partitions}", it.snapshot)
    })?;
    Ok(Exit::Done)
}

/// The partitions of all topics that are wanted.
fn work<'a>(snapshot: &'a Snapshot, wanted: &Declaration) -> Result<Vec<Work<'a>>, Failure> {
    let mut work = Vec::new();
    for (name, topic) in &snapshot.topics {
        let Some(is_compacted_only) = wanted.is_compacted_only(name) else { continue };
        let name = topic_name(name)?;
        for (saved, number) in topic.partitions.iter().zip(0..) {
            work.push(Work { name: name.clone(), topic, number, saved, is_compacted_only });
        }
    }
    Ok(work)
}

/// Bytes of the files that have records which the cluster does not have.
async fn missing_bytes(work: &[Work<'_>], client: &Client) -> Result<u64, Failure> {
    let mut topics: BTreeMap<&TopicName, Vec<PartitionView>> = BTreeMap::new();
    let mut bytes = 0;
    for Work { name, number, saved, .. } in work {
        if !topics.contains_key(name) {
            let partitions = match client.describe(name).await.map_err(Failure::from) {
                Ok(topic) => topic.partitions,
                Err(failure) if failure.exit == Exit::NotFound => Vec::new(),
                Err(failure) => return Err(failure),
            };
            topics.insert(name, partitions);
        }
        let there = topics.get(name).into_iter().flatten().find(|it| it.partition == *number);
        let end = there.and_then(|it| it.high_watermark).unwrap_or(0);
        let missing = saved.files.iter().filter(|file| file.next > end);
        bytes += missing.map(|file| file.bytes).sum::<u64>();
    }
    Ok(bytes)
}

fn planned_text(planned: &Planned) -> String {
    let Planned { snapshot, bytes_max, .. } = planned;
    if *bytes_max == 0 {
        return format!("all records of {snapshot} are there already");
    }
    let most = Size(*bytes_max);
    format!("without --dry-run up to {most} are written from {snapshot}; nothing was changed")
}

impl Run<'_> {
    /// Brings a partition back, or what of it is missing; gives where it ends.
    async fn restore(&self, work: &Work<'_>) -> Result<((String, u32), u64), Failure> {
        let Work { name, topic, number, saved, is_compacted_only } = work;
        let mut copy = LogCopy::open(self.client, name, PartitionId(*number)).await?;
        if copy.end() > saved.next {
            return Err(copy.not_a_copy());
        }
        let begin = copy.end();
        let mut is_cut = false;
        // The file with the last offset that is there already is read to see whether it is the same.
        for file in saved.files.iter().filter(|file| file.next >= begin) {
            let path = file.path(name.as_str(), topic.id, *number);
            let mut batches = batches_of(&path, file.read(self.from, &path).await?)?;
            let last = batches.iter().find(|batch| holds(batch, begin.checked_sub(1)));
            if let Some(last) = last {
                copy.check(last).await?;
            }
            if let Some(until) = self.until {
                (batches, is_cut) = cut(batches, until)
                    .map_err(|error| Failure::new(Exit::DiskFailed, format!("{path}: {error}")))?;
            }
            copy.append(&batches).await?;
            self.count(batches.iter().filter(|batch| end_of(batch) > begin));
            if is_cut {
                break;
            }
        }
        if !is_cut {
            // Where retention has taken the last records, the next one goes on behind them all the same.
            copy.extend_to(saved.next).await?;
        }
        let start = saved.log_start.min(copy.end());
        if start > 0 && !is_compacted_only {
            self.client.trim(name, PartitionId(*number), start).await?;
        }
        Ok(((name.to_string(), *number), copy.end()))
    }

    fn count<'a>(&self, batches: impl Iterator<Item = &'a RecordBatch>) {
        for batch in batches {
            let bytes = u64::try_from(batch.bytes().len()).unwrap_or(0);
            self.records.fetch_add(u64::from(batch.record_count()), Ordering::Relaxed);
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        self.bar.set_message(format!("{} written", Size(self.bytes.load(Ordering::Relaxed))));
    }
}

fn holds(batch: &RecordBatch, offset: Option<u64>) -> bool {
    let first = u64::try_from(batch.base_offset()).unwrap_or(0);
    offset.is_some_and(|offset| (first..end_of(batch)).contains(&offset))
}

/// The batches up to the first record of a time or later, and whether there is such a record.
fn cut(batches: Vec<RecordBatch>, until: i64) -> Result<(Vec<RecordBatch>, bool), BatchError> {
    let mut before = Vec::with_capacity(batches.len());
    for batch in batches {
        // Earlier versions stored the header of a compressed batch as its producer wrote it, possibly without a timestamp.
        if batch.compression() == Compression::None && batch.max_timestamp() < until {
            before.push(batch);
            continue;
        }
        let (mut is_before, mut end) = (true, None);
        let left = batch.retain(INFLATED_BYTES_MAX, |record| {
            is_before &= record.timestamp < until;
            end = if is_before { Some(record.offset + 1) } else { end };
            is_before
        })?;
        let Some(left) = left else {
            before.push(batch);
            continue;
        };
        // It ends with its last record: else what was left out would count as there.
        before.extend(end.map(|end| left.ending_before(end)));
        return Ok((before, true));
    }
    Ok((before, false))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{Compression, Record};

    #[test]
    fn a_log_is_cut_before_the_first_record_of_a_time() {
        let batch = |times: &[i64]| {
            let record = |timestamp: &i64| Record { timestamp: *timestamp, ..Record::default() };
            RecordBatch::build(&times.iter().map(record).collect::<Vec<_>>(), Compression::None)
        };
        let counts = |until| {
            let (left, is_cut) =
                cut(vec![batch(&[1, 2]), batch(&[3, 9, 4]), batch(&[5])], until).unwrap();
            (left.iter().map(RecordBatch::span).collect::<Vec<_>>(), is_cut)
        };
        assert_eq!(counts(100), (vec![2, 3, 1], false));
        assert_eq!(counts(9), (vec![2, 1], true));
        assert_eq!(counts(3), (vec![2], true));
        assert_eq!(counts(1), (vec![], true));
    }
}
