//! Compares the topics of a source with their copies, record by record.

use super::diverged::{self, Pairs};
use super::losses::{Account, Loss};
use super::source::{LossKind, Source, SourceLog};
use crate::error::{Error, ErrorKind};
use crate::report::Reporter;
use crate::text::pluralize;
use crate::transfer::difference::{Comparison, Excused, LogPair};
use crate::transfer::log::{ClusterLog, Log, RemoteLog};
use crate::transfer::offsets;
use crate::transfer::plan::is_promoted;
use crate::transfer::remote::RemoteCluster;
use crate::transfer::source::{SourceTopic, TopicPattern, visible_config};
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::{CopyState, InventoryTopic};
use serde::Serialize;
use server_core::maps::CollectMap;
use server_core::metadata::Settings;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The maximum number of partitions that are compared concurrently.
const CONCURRENT_PARTITIONS_MAX: usize = 4;
/// How long a running mirror gets to copy the records that the source had when the verification
/// started.
const CATCH_UP_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The result of a verification.
#[derive(Debug, Default, Serialize)]
pub struct Verification {
    topics: usize,
    partitions: usize,
    /// The number of records that both clusters have, and that are equal.
    records: u64,
    /// The first difference of each topic or partition that has one.
    pub differences: Vec<Difference>,
    /// The partitions with records that only one cluster has, although they count as equal.
    excused: Vec<ExcusedRecords>,
    /// The other losses, including topics and groups that the user may not describe.
    losses: Vec<Loss>,
}

#[derive(Debug, Serialize)]
struct ExcusedRecords {
    topic: String,
    partition: u32,
    #[serde(flatten)]
    counts: Excused,
}

/// A difference between a topic and its copy.
#[derive(Debug, Serialize)]
pub struct Difference {
    topic: String,
    partition: Option<u32>,
    offset: Option<u64>,
    reason: String,
}

/// Compares the committed records that the matching topics of `source` have now with those of
/// `target`.
pub async fn verify(
    source: &Source,
    target: &RemoteCluster,
    pattern: Option<&TopicPattern>,
    reporter: &dyn Reporter,
) -> Result<Verification, Error> {
    let is_selected = |name: &str| pattern.is_none_or(|pattern| pattern.matches(name));
    let view = source.poll(&is_selected).await?;
    if view.topics.is_empty() {
        return Err(Error::new(ErrorKind::NotFound, "the source has no matching topic"));
    }
    if view.hidden_topics > 0 && pattern.is_none() {
        let topics = pluralize(view.hidden_topics, "topic");
        reporter.warn(&format!("skipped {topics}: this user lacks the describe permission"));
    }
    let deadline = Instant::now() + CATCH_UP_WAIT;
    let copies = target.inventory().await?.topics;
    let mut account = Account::new(source, target);
    let names = account.copies(&copies, &is_selected).into_iter().map(|copy| copy.name.as_str());
    account.check_hidden_topics(names.collect(), &view.topics).await?;
    let copies: BTreeMap<&String, _> = copies.iter().map(|copy| (&copy.name, copy)).collect_map();
    let mut result = Verification { topics: view.topics.len(), ..Verification::default() };
    let mut pairs = Vec::new();
    for topic in view.topics {
        let count = topic.partitions.len();
        let reason = match copies.get(&topic.name) {
            None => "the target has no such topic".to_owned(),
            Some(copy) if copy.partitions.len() < count => {
                format!("the target has only {} of its {count} partitions", copy.partitions.len())
            }
            Some(copy) => {
                pairs.push((source.open(topic)?, *copy));
                continue;
            }
        };
        result.differences.push(Difference {
            topic: topic.name,
            partition: None,
            offset: None,
            reason,
        });
    }

    let partitions = pairs
        .iter()
        .flat_map(|((topic, logs), copy)| logs.iter().map(move |log| (topic, log, *copy)));
    let total = partitions.clone().count();
    let verifier = Verifier { target, reporter, deadline };
    let comparisons = stream::iter(partitions).map(async |(topic, log, copy)| {
        Box::pin(verifier.compare(topic, log, copy)).await.map(|comparison| (log, comparison))
    });
    let mut comparisons = comparisons.buffer_unordered(CONCURRENT_PARTITIONS_MAX);
    let display = reporter.progress("comparing");
    while let Some((log, comparison)) = comparisons.try_next().await? {
        let (topic, partition) = log.topic_partition();
        result.partitions += 1;
        result.records += comparison.equal_records;
        if comparison.difference.is_none() && comparison.excused != Excused::default() {
            let (topic, counts) = (topic.to_string(), comparison.excused);
            result.excused.push(ExcusedRecords { topic, partition: partition.0, counts });
        }
        result.differences.extend(comparison.difference.map(|(offset, reason)| Difference {
            topic: topic.to_string(),
            partition: Some(partition.0),
            offset: Some(offset),
            reason: reason.to_owned(),
        }));
        display.set_message(format!("compared {} of {total} partitions", result.partitions));
    }
    result.differences.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    result.excused.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    if source.ottla().is_some() {
        Box::pin(compare_offsets(&mut account, &is_selected)).await?;
    }
    Box::pin(account.check_selection(pattern)).await?;
    Box::pin(account.assess(&is_selected, false)).await?;
    for warning in account.lines.iter().filter_map(|line| line.strip_prefix("! ")) {
        reporter.warn(warning);
    }
    result.losses = account.losses;
    Ok(result)
}

/// Finds the groups that would resume at another record in the copies. A running mirror gets time
/// to catch up.
async fn compare_offsets(
    account: &mut Account<'_>,
    is_selected: &(dyn Fn(&str) -> bool + Sync),
) -> Result<(), Error> {
    let (source, target) = (account.source, account.target);
    let before = source.offsets().await?;
    let copies = target.inventory().await?.topics;
    let pairs = Pairs::of(&source.poll(is_selected).await?.topics, &copies);
    let is_claimed = |topic: &InventoryTopic| {
        topic.origin.as_ref().is_some_and(|it| it.state == CopyState::Claimed)
    };
    let wait = if copies.iter().any(is_claimed) { CATCH_UP_WAIT } else { Duration::ZERO };
    let deadline = Instant::now() + wait;
    loop {
        let current = offsets::read(target).await?;
        let differences =
            diverged::differences(&pairs, [&before, &source.offsets().await?], &current);
        let mut related = differences.keys().map(|key| (key.clone(), None)).collect_map();
        diverged::drop_unrelated(source, target, &mut related).await?;
        if !related.is_empty() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            continue;
        }
        for (key, offsets) in differences.iter().filter(|(key, _)| related.contains_key(*key)) {
            let [original, mirrored] = offsets
                .map(|it| it.map_or("no offset".to_owned(), |offset| format!("offset {offset}")));
            let (group, name) = (&key.0, pairs.name(key));
            let description =
                format!("group {group:?} has {original} in {name}, but {mirrored} in its copy");
            account.add(LossKind::Offsets, description);
        }
        return Ok(());
    }
}

struct Verifier<'a> {
    target: &'a RemoteCluster,
    reporter: &'a dyn Reporter,
    /// The time until which a running mirror may catch up.
    deadline: Instant,
}

impl Verifier<'_> {
    async fn compare(
        &self,
        topic: &SourceTopic,
        source: &SourceLog<'_>,
        target: &InventoryTopic,
    ) -> Result<Comparison, Error> {
        let (_, partition) = source.topic_partition();
        let copy = RemoteLog::new(self.target, topic, target.id, partition.0);
        let polled =
            usize::try_from(partition.0).ok().and_then(|index| *topic.partitions.get(index)?);
        // The copy is read first, so that a running mirror cannot have carried it beyond the
        // source's end.
        let mut copied = copy.history().await?;
        let original = source.history().await?;
        let is_longer = copied.ends.high_watermark > original.ends.high_watermark;
        let wanted_end = polled.unwrap_or(original.ends).high_watermark;
        let end = original.last_stable_offset.min(wanted_end);
        if end < wanted_end {
            self.reporter.warn(&format!(
                "{}: an open transaction keeps the records from offset {end} on out of the comparison",
                source.name()
            ));
        }
        let is_mirrored = target.origin.as_ref().is_some_and(|it| it.state == CopyState::Claimed);
        while is_mirrored && copied.last_stable_offset < end && Instant::now() < self.deadline {
            sleep(POLL_INTERVAL).await;
            copied = copy.history().await?;
        }
        let pair = LogPair {
            source,
            copy: &copy,
            offsets: original.ends.log_start_offset..end,
            source_settings: topic.settings(),
            copy_settings: Settings::of(visible_config(target)?.clone()),
        };
        let mut comparison = pair.compare().await?;
        if is_longer && !is_promoted(target) {
            let reason = "the copy goes on beyond the end of the source";
            comparison.difference.get_or_insert((original.ends.high_watermark, reason));
        }
        Ok(comparison)
    }
}

impl Verification {
    /// Returns whether nothing differs, and every loss is accepted.
    pub fn has_passed(&self) -> bool {
        self.differences.is_empty() && self.losses.iter().all(|loss| loss.is_accepted)
    }

    /// Formats the result, with a line for each difference.
    pub fn summary(&self) -> String {
        let describe =
            |Difference { topic, partition, offset, reason }: &Difference| match partition
                .zip(*offset)
            {
                Some((partition, offset)) => {
                    format!("{topic}-{partition}, offset {offset}: {reason}")
                }
                None => format!("{topic}: {reason}"),
            };
        let mut lines: Vec<String> = self.differences.iter().map(describe).collect();
        for ExcusedRecords { topic, partition, counts } in &self.excused {
            let reasons = [
                (counts.expired_in_copy, "removed by the retention of the copy"),
                (counts.expired_in_source, "removed by the retention of the source"),
                (counts.compacted, "removed by compaction in one cluster"),
            ];
            lines.extend(reasons.iter().filter(|(count, _)| *count > 0).map(|(count, reason)| {
                format!(
                    "{topic}-{partition}: {} not compared: {reason}",
                    pluralize(*count, "record")
                )
            }));
        }
        lines.extend(self.losses.iter().map(|Loss { kind, description, is_accepted }| {
            if *is_accepted {
                format!("accepted: {description}")
            } else {
                format!("{description} (--accept-loss {})", kind.name())
            }
        }));
        let refused = self.losses.iter().filter(|loss| !loss.is_accepted).count();
        lines.push(format!(
            "{}, {}: {} equal, {}",
            pluralize(self.topics, "topic"),
            pluralize(self.partitions, "partition"),
            pluralize(self.records, "record"),
            pluralize(self.differences.len() + refused, "difference")
        ));
        lines.join("\n")
    }
}
