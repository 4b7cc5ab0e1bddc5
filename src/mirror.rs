//! `ottla mirror`: keeps copies of topics of another cluster, with the offsets that the records have there.
//!
//! Each round looks where the partitions of both sides end and copies what is missing, a piece of each at a time. Nothing
//! is noted: after a restart it goes on where the copies end. Settings, new partitions and what consumer groups have
//! committed follow. So the consumers of one cluster can go on at the other.

use super::connection::named;
use super::declaration::{Declaration, topic_name};
use super::exit::Exit;
use super::failure::Failure;
use super::log_copy::{LogCopy, batches_of, read_batches};
use super::output::Output;
use super::size::{Count, Size, counted};
use clap::Args;
use client::{Client, PartitionId, TopicName};
use futures::{StreamExt, TryStreamExt};
use protocol::api::SettingView;
use regex_lite::Regex;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// Partitions that are copied at once.
const PARTITIONS_AT_ONCE: usize = 8;
/// Pages of a partition that are copied before another has its turn.
const PAGES_A_TURN: usize = 8;
/// Between two rounds that found nothing to copy.
const REST: Duration = Duration::from_millis(500);
/// Between two looks at settings and at what groups have committed.
const SETTLE_EVERY: Duration = Duration::from_secs(10);

/// Flags of `ottla mirror`.
#[derive(Debug, Args)]
pub(super) struct MirrorArgs {
    /// The cluster to copy from: a broker of it, or the name of a context (`ottla context add`)
    #[arg(long, value_name = "HOST:PORT|CONTEXT")]
    from: String,
    /// Only topics whose whole name matches this regular expression
    #[arg(long, value_name = "REGEX", default_value = ".*", value_parser = whole_name)]
    topics: Regex,
    /// End once everything is copied that is there now
    #[arg(long)]
    once: bool,
}

fn whole_name(text: &str) -> Result<Regex, regex_lite::Error> {
    Regex::new(&format!("^(?:{text})$"))
}

/// What was copied so far.
#[derive(Debug, Clone, Copy, Default, Serialize)]
struct Copied {
    topics: usize,
    partitions: usize,
    records: u64,
    bytes: u64,
    /// Records that the other cluster has, and this one does not yet.
    behind: u64,
}

/// A partition, by topic and number.
type At = (TopicName, u32);

/// A copy that is known to be one.
#[derive(Clone, Copy)]
struct Copy {
    /// Of which topic, and which one it is in: one that is made again under the same name is another.
    topics: Topics,
    /// Where it ends.
    end: u64,
}

/// The identities of a topic there and here.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Topics {
    there: Uuid,
    here: Uuid,
}

/// Topics here that have other records, with why they are left alone.
type Others = BTreeMap<TopicName, (Topics, Failure)>;

/// What a look at both clusters has found.
#[derive(Default)]
struct Look {
    missing: Vec<Missing>,
    /// Partitions there that nobody leads now.
    leaderless: Vec<String>,
}

/// A partition that has more records there than here.
struct Missing {
    at: At,
    topics: Topics,
    /// Where it ends here.
    end: u64,
    /// Where it ends there.
    there: u64,
    /// Where it begins there, if it has no record here yet.
    start: Option<u64>,
}

/// Copies until it is stopped.
pub(super) async fn run(
    args: MirrorArgs,
    client: &Client,
    output: &mut Output,
) -> Result<Exit, Failure> {
    let source = named(&args.from, client.timeout())?;
    let (there, here) = (source.cluster().await?.cluster_id, client.cluster().await?.cluster_id);
    if there == here {
        let message = format!("{} is the cluster to copy to: --server names that one", args.from);
        return Err(Failure::new(Exit::Usage, message));
    }
    let mut ends: BTreeMap<At, Copy> = BTreeMap::new();
    let mut others = Others::new();
    let mut copied = Copied::default();
    let mut until = Instant::now() + client.timeout();
    let mut settled: Option<Instant> = None;
    let bar = output.spinner("looking at both clusters");
    loop {
        if settled.is_none_or(|at| at.elapsed() >= SETTLE_EVERY) {
            settle(&args.topics, &source, client, &ends, output).await?;
            settled = Some(Instant::now());
        }
        let look = look(&args.topics, &source, client, (&mut ends, &mut others), output).await?;
        let Look { missing, leaderless } = look;
        copied.topics = ends.keys().map(|(topic, _)| topic).collect::<BTreeSet<_>>().len();
        copied.partitions = ends.len();
        copied.behind = missing.iter().map(|it| it.there - it.end).sum();
        bar.set_message(told(copied));
        if missing.is_empty() {
            if args.once && !leaderless.is_empty() {
                // It may get one.
                if Instant::now() >= until {
                    let message =
                        format!("not all is copied: {} has no leader there", leaderless.join(", "));
                    return Err(Failure::new(Exit::Unavailable, message));
                }
            } else if let Some((_, (_, failure))) = others.pop_first().filter(|_| args.once) {
                return Err(failure);
            } else if args.once {
                settle(&args.topics, &source, client, &ends, output).await?;
                bar.finish_and_clear();
                output.done(&copied, |copied| told(*copied))?;
                return Ok(Exit::Done);
            }
            sleep(REST).await;
            continue;
        }
        until = Instant::now() + client.timeout();
        let source = &source;
        let turns = futures::stream::iter(missing).map(|missing| async move {
            let turn = copy(source, client, &missing).await?;
            Ok::<_, Failure>((missing, turn))
        });
        let turns: Vec<(Missing, Turn)> =
            turns.buffer_unordered(PARTITIONS_AT_ONCE).try_collect().await?;
        for (Missing { at, topics, .. }, Turn { end, records, bytes }) in turns {
            ends.insert(at, Copy { topics, end });
            copied.records += records;
            copied.bytes += bytes;
        }
    }
}

fn told(copied: Copied) -> String {
    let Copied { topics, partitions, records, bytes, behind } = copied;
    let (topics, partitions) = (counted(topics, "topic"), counted(partitions, "partition"));
    let (records, size, behind) = (counted(records, "record"), Size(bytes), Count(behind));
    format!("{topics}, {partitions}: {records} copied ({size}), {behind} behind")
}

/// Makes the topics here as they are there, and commits for groups what they have committed there, as far as it is here.
async fn settle(
    topics: &Regex,
    source: &Client,
    client: &Client,
    ends: &BTreeMap<At, Copy>,
    output: &mut Output,
) -> Result<(), Failure> {
    let mut wanted = Declaration::read(source, true).await?;
    let names = wanted.topic_names().filter(|name| topics.is_match(name)).map(topic_name);
    let names = names.collect::<Result<Vec<TopicName>, _>>()?;
    if names.is_empty() {
        let message = format!("no topic there matches {topics}");
        return Err(Failure::new(Exit::NotFound, message));
    }
    wanted.keep_topics(&names)?;
    let brokers = client.cluster().await?.brokers.len();
    wanted.fit(u32::try_from(brokers).unwrap_or(u32::MAX));
    let mut groups = wanted.take_offsets();
    wanted.settle(client, false, output).await?;
    groups.limit_offsets(|topic, partition| {
        let at = (TopicName::new(topic).ok()?, partition);
        Some(ends.get(&at)?.end)
    });
    groups.commit_offsets(client).await
}

/// The partitions that have more records there than here, with both ends. A topic here with other records is left alone.
async fn look(
    topics: &Regex,
    source: &Client,
    client: &Client,
    (ends, others): (&mut BTreeMap<At, Copy>, &mut Others),
    output: &Output,
) -> Result<Look, Failure> {
    let mut look = Look::default();
    let here = client.topics().await?.into_iter().map(|topic| (topic.name, topic.id));
    let here: BTreeMap<String, Uuid> = here.collect();
    for summary in source.topics().await? {
        if !topics.is_match(&summary.name) {
            continue;
        }
        let name = topic_name(&summary.name)?;
        let view = match source.describe(&name).await {
            // It was deleted just now.
            Err(client::Error::Refused { status: 404, .. }) => continue,
            view => view?,
        };
        let is_policy = |it: &SettingView| it.name == "cleanup.policy" && it.value == "compact";
        let is_compacted_only = view.config.iter().any(is_policy);
        // One that was made just now comes with the next look at the settings.
        let Some(here) = here.get(&summary.name).copied() else { continue };
        let topics = Topics { there: view.id, here };
        for partition in view.partitions {
            let at = (name.clone(), partition.partition);
            let Some(there) = partition.high_watermark else {
                look.leaderless.push(format!("{name}-{}", at.1));
                continue;
            };
            let known = ends.get(&at).filter(|copy| copy.topics == topics).map(|copy| copy.end);
            let end = match known {
                Some(end) => end,
                None if others.get(&name).is_some_and(|other| other.0 == topics) => continue,
                None => match begin(source, client, &at).await {
                    Ok(Some(end)) => end,
                    Ok(None) => continue,
                    Err(failure) if failure.exit == Exit::Conflict => {
                        output.note(format!("{name} is not copied: {}", failure.message));
                        others.insert(name.clone(), (topics, failure));
                        continue;
                    }
                    Err(failure) => return Err(failure),
                },
            };
            ends.insert(at.clone(), Copy { topics, end });
            if end < there {
                let start = partition.log_start_offset;
                let start = start.filter(|_| end == 0 && !is_compacted_only);
                look.missing.push(Missing { at, topics, end, there, start });
            }
        }
    }
    Ok(look)
}

/// Where the copy of a partition ends, once it is sure that it is one; `None` if there is no such partition yet.
async fn begin(source: &Client, client: &Client, at: &At) -> Result<Option<u64>, Failure> {
    let (topic, partition) = (&at.0, PartitionId(at.1));
    let copy = match LogCopy::open(client, topic, partition).await {
        Err(failure) if failure.exit == Exit::NotFound => return Ok(None),
        copy => copy?,
    };
    let there = source.ends(topic, partition).await?;
    if copy.end() > there.high_watermark {
        return Err(copy.not_a_copy());
    }
    if copy.end() > there.log_start {
        let last = read_batches(source, topic, partition, copy.end() - 1).await?;
        if let Some(last) = batches_of("the last batch", last.batches)?.first() {
            copy.check(last).await?;
        }
    }
    Ok(Some(copy.end()))
}

/// What a turn of a partition has copied.
struct Turn {
    end: u64,
    records: u64,
    bytes: u64,
}

/// Copies some pages of a partition.
async fn copy(source: &Client, client: &Client, missing: &Missing) -> Result<Turn, Failure> {
    let Missing { at, end, there, start, .. } = missing;
    let (topic, partition, end, there) = (&at.0, PartitionId(at.1), *end, *there);
    let mut copy = LogCopy::at(client, topic, partition, end);
    let mut turn = Turn { end, records: 0, bytes: 0 };
    let mut next = end;
    for _page in 0..PAGES_A_TURN {
        if next >= there {
            break;
        }
        let fetched = match read_batches(source, topic, partition, next).await {
            Err(error) if error.range().is_some_and(|there| there.start > next) => {
                // Retention was faster than we are.
                next = error.range().map_or(next, |there| there.start);
                continue;
            }
            fetched => fetched?,
        };
        let batches = batches_of(topic.as_str(), fetched.batches)?;
        copy.append(&batches).await?;
        turn.records += batches.iter().map(|batch| u64::from(batch.record_count())).sum::<u64>();
        let bytes: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
        turn.bytes += u64::try_from(bytes).unwrap_or(0);
        next = fetched.next.max(copy.end());
    }
    // Where retention has taken the last records there, the next one goes on behind them here too.
    copy.extend_to(next.min(there)).await?;
    if let Some(start) = start.filter(|start| (1..=copy.end()).contains(start)) {
        client.trim(topic, partition, start).await?;
    }
    turn.end = copy.end();
    Ok(turn)
}
