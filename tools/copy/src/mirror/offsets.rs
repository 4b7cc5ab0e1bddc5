//! Mirrors group offsets, each only once the target shows the output that may have been committed
//! with it.
//!
//! Until then, a group keeps its earlier offsets in the target. A group without any gets the log
//! start offsets, so that it does not start at the end after a failover.

use super::diverged::{self, Pairs};
use super::engine::Mirror;
use super::rounds::{self, Copied};
use super::source::SourceLog;
use super::sync::{
    CopiedEnds, commit_offsets, copied_ends, desired_commits, pending_commits, sync_offsets,
};
use crate::error::Error;
use crate::text::first_names;
use crate::transfer::cut::PartitionCut;
use crate::transfer::log::Log;
use crate::transfer::moment::Moment;
use crate::transfer::offsets::Offsets;
use crate::transfer::remote::CONCURRENT_REQUESTS_MAX;
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::{DIVERGED_GROUPS_MAX, InventoryTopic, RoundState};
use server_core::maps::CollectMap;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a round waits for the copies to catch up, before it asks the source what they lack.
const CATCH_UP_WAIT: Duration = Duration::from_secs(1);
/// The interval at which a round checks whether the copies have caught up.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long offsets may wait for their output before the mirror warns about it.
const WARN_AFTER: Duration = Duration::from_secs(5);

/// The offsets of the source, and its topics as they were afterwards.
#[derive(Debug)]
struct Reading {
    read_at: Instant,
    offsets: Offsets,
    topics: Vec<InventoryTopic>,
    is_reported: bool,
}

/// What a running mirror remembers between its rounds.
#[derive(Debug, Default)]
pub(super) struct OffsetFollower {
    /// The offsets that wait for their output. Newer ones do not replace them, or a mirror that
    /// lags would commit none.
    waiting: Option<Reading>,
    rewinds: diverged::Follower,
    /// The groups that had diverged in the previous round, so that each is logged once.
    diverged: Vec<String>,
    /// The moment of the previous round, without its offsets.
    previous: Option<Moment>,
    /// Since when no round has been complete, and whether that was reported.
    stalled: Option<(Instant, bool)>,
}

impl OffsetFollower {
    /// Copies the transactions of a moment, and then its offsets. It was taken after `read_at`.
    pub(super) async fn sync_moment(
        &mut self,
        mirror: &Mirror<'_>,
        moment: Moment,
        read_at: Instant,
        target: &mut Offsets,
    ) -> Result<(), Error> {
        let ends = Moment { offsets: Offsets::default(), ..moment.clone() };
        let previous = self.previous.replace(ends);
        let outcome = Box::pin(rounds::copy_moment(mirror, &moment, previous.as_ref())).await?;
        let (state, reason) = match outcome {
            Copied::Whole => (RoundState::Whole, None),
            Copied::Without(topics) => {
                (RoundState::Unknown, Some(format!("{} cannot be copied", first_names(&topics))))
            }
            Copied::Nothing(reason) => (mirror.rounds.report.lock().state, Some(reason)),
        };
        let mut copies = copied_ends(mirror);
        if let Some(reason) = reason {
            let (since, is_reported) = self.stalled.get_or_insert((read_at, false));
            if since.elapsed() >= WARN_AFTER && !std::mem::replace(is_reported, true) {
                mirror.reporter.warn(&format!(
                    "transactions and group offsets are not advanced, because {reason}"
                ));
            }
            rounds::report(mirror, |round| round.state = state).await?;
            let topics = mirror.source.poll(mirror.options.is_selected).await?.topics;
            let starts = start_offsets(moment.offsets, &topics, target, &copies);
            self.commit(mirror, starts, &copies, target).await?;
            return Ok(());
        }
        self.stalled = None;
        // A promotion aborts the unfinished transactions, which makes the whole log readable.
        for (id, (_, ends)) in &mut copies {
            (0..).zip(ends).for_each(|(number, end)| *end = mirror.rounds.end((*id, number)));
        }
        self.commit(mirror, moment.offsets.clone(), &copies, target).await?;
        let pairs = Pairs::of_copies(mirror, &copies, |id| Some(moment.topics.get(id)?.0.clone()));
        let diverged = self.follow_rewinds(mirror, &pairs, &moment.offsets, target).await?;
        rounds::report(mirror, |round| {
            (round.state, round.moment_ms) = (state, Some(moment.taken_at_ms));
            round.diverged_groups = Some(diverged);
        })
        .await?;
        mirror.progress().offsets_synced = read_at;
        Ok(())
    }

    async fn commit(
        &mut self,
        mirror: &Mirror<'_>,
        source: Offsets,
        copies: &CopiedEnds,
        target: &mut Offsets,
    ) -> Result<(), Error> {
        let pending = pending_commits(source.clone(), target, copies);
        let result = commit_offsets(mirror, pending, target).await;
        self.rewinds.remember(&desired_commits(source, copies), target);
        result
    }

    async fn follow_rewinds(
        &mut self,
        mirror: &Mirror<'_>,
        pairs: &Pairs,
        source: &Offsets,
        target: &mut Offsets,
    ) -> Result<Vec<String>, Error> {
        let clusters = (mirror.source, mirror.session.target());
        let diverged = Box::pin(self.rewinds.follow(clusters, pairs, source, target)).await?;
        let groups: Vec<String> = diverged.into_iter().take(DIVERGED_GROUPS_MAX).collect();
        let new: Vec<String> =
            groups.iter().filter(|group| !self.diverged.contains(group)).cloned().collect();
        if !new.is_empty() {
            mirror.reporter.warn(&diverged::later_offsets_warning(new));
        }
        self.diverged.clone_from(&groups);
        Ok(groups)
    }

    /// Follows a source that has no moments. `source` was read at `read_at`.
    pub(super) async fn sync(
        &mut self,
        mirror: &Mirror<'_>,
        source: Offsets,
        read_at: Instant,
        target: &mut Offsets,
    ) -> Result<(), Error> {
        if mirror.source.ottla().is_some() {
            let copies = copied_ends(mirror);
            self.rewinds.remember(&desired_commits(source.clone(), &copies), target);
            let topics = mirror.source.poll(mirror.options.is_selected).await?.topics;
            let names: BTreeMap<_, _> = topics.into_iter().map(|it| (it.id, it.name)).collect_map();
            let pairs = Pairs::of_copies(mirror, &copies, |id| names.get(id).cloned());
            // Discard the waiting offsets after a rewind in the source, because committing them
            // would undo it.
            self.waiting.take_if(|_| !pairs.ahead(&source, target).is_empty());
            let diverged = self.follow_rewinds(mirror, &pairs, &source, target).await?;
            rounds::report(mirror, |round| {
                (round.state, round.diverged_groups) = (RoundState::Unknown, Some(diverged));
            })
            .await?;
        }
        if pending_commits(source.clone(), target, &copied_ends(mirror)).is_empty() {
            self.waiting = None;
            mirror.progress().offsets_synced = read_at;
            return Ok(());
        }
        let reading = if let Some(reading) = &mut self.waiting {
            reading
        } else {
            let topics = mirror.source.poll(mirror.options.is_selected).await?.topics;
            let offsets = source.clone();
            self.waiting.insert(Reading { read_at, offsets, topics, is_reported: false })
        };
        let lacking = await_output(mirror, &reading.topics).await?;
        if lacking.is_empty() {
            // Take the reading before the commit, so that one rejected group does not keep the
            // others at these offsets.
            let Some(Reading { offsets, read_at, .. }) = self.waiting.take() else { return Ok(()) };
            self.commit(mirror, offsets, &copied_ends(mirror), target).await?;
            mirror.progress().offsets_synced = read_at;
            return Ok(());
        }
        if !reading.is_reported && reading.read_at.elapsed() >= WARN_AFTER {
            reading.is_reported = true;
            if mirror.source.kafka().is_some() {
                // Only print a note, because waiting is normal during the first copy.
                let names = first_names(&lacking);
                mirror.reporter.note(&format!(
                    "group offsets follow once these partitions have caught up: {names}"
                ));
            } else {
                mirror.reporter.warn(&describe_waiting(&lacking));
            }
        }
        let starts = start_offsets(source, &reading.topics, target, &copied_ends(mirror));
        if let Some(kafka) = mirror.source.kafka() {
            // Discard a reading that would wait forever, because a copy never reaches an unknown
            // end or the end of a deleted topic.
            let is_unreachable = |topic: &InventoryTopic| {
                topic.partitions.contains(&None) || kafka.topic_id(&topic.name) != Some(topic.id)
            };
            self.waiting.take_if(|reading| reading.topics.iter().any(is_unreachable));
        }
        sync_offsets(mirror, starts, target).await
    }
}

/// Returns the ends of the copies of `topics`, except those that were promoted.
pub(super) fn cuts<'a>(
    mirror: &Mirror<'a>,
    topics: &[InventoryTopic],
) -> Vec<PartitionCut<SourceLog<'a>>> {
    let progress = mirror.progress();
    let mut cuts = Vec::new();
    for topic in topics {
        let copy = progress.topics.get(&topic.name);
        if copy.is_some_and(|copy| copy.is_promoted) {
            continue;
        }
        // Use empty settings: they do not matter here, and the user may be unable to read them.
        let topic = InventoryTopic { config: Some(BTreeMap::new()), ..topic.clone() };
        let Ok((topic, logs)) = mirror.source.open(topic) else {
            continue;
        };
        let copy = copy.filter(|copy| copy.source_id == Some(topic.id));
        let logs = logs.into_iter().zip(&topic.partitions);
        cuts.extend(logs.enumerate().map(|(number, (source, ends))| PartitionCut {
            source,
            stable_end: copy.and_then(|copy| copy.ends.get(number)).copied().unwrap_or(0),
            source_end: ends.map_or(u64::MAX, |ends| ends.high_watermark),
        }));
    }
    cuts
}

/// Waits briefly for the copies of `topics`, and returns the partitions that still lack output.
async fn await_output(
    mirror: &Mirror<'_>,
    topics: &[InventoryTopic],
) -> Result<Vec<String>, Error> {
    let deadline = Instant::now() + CATCH_UP_WAIT;
    let behind = loop {
        let mut cuts = cuts(mirror, topics);
        cuts.retain(|cut| cut.stable_end < cut.source_end);
        if cuts.is_empty() || Instant::now() >= deadline {
            break cuts;
        }
        sleep(CATCH_UP_POLL_INTERVAL).await;
    };
    // Count every lagging partition, because Kafka does not report which missing records are the
    // output of transactions.
    if mirror.source.kafka().is_some() {
        return Ok(behind.iter().map(|cut| cut.source.name()).collect());
    }
    let checks = stream::iter(behind).map(|cut| async move {
        Ok::<_, Error>(cut.lacks_output().await?.then(|| cut.source.name()))
    });
    let lacking: Vec<_> = checks.buffered(CONCURRENT_REQUESTS_MAX).try_collect().await?;
    Ok(lacking.into_iter().flatten().collect())
}

/// Returns the log start offset for each of the `source` offsets that has no counterpart in the
/// target.
pub(super) fn start_offsets(
    mut source: Offsets,
    topics: &[InventoryTopic],
    target: &Offsets,
    copies: &CopiedEnds,
) -> Offsets {
    let topics: BTreeMap<_, _> = topics.iter().map(|topic| (topic.id, topic)).collect_map();
    source.rows.retain(|(group, topic, partition), (offset, metadata)| {
        let Some((copy, _)) = copies.get(topic) else { return false };
        let number = usize::try_from(*partition).unwrap_or(usize::MAX);
        let ends = topics.get(topic).and_then(|topic| *topic.partitions.get(number)?);
        *offset = ends.map_or(0, |ends| ends.log_start_offset).min(*offset);
        metadata.clear();
        !target.rows.contains_key(&(group.clone(), *copy, *partition))
    });
    source
}

/// Returns the warning for offsets that are not copied, because these partitions lack output.
pub(super) fn describe_waiting(lacking: &[String]) -> String {
    format!(
        "group offsets are not advanced, because they may belong to committed transactions that are missing from {}; \
         groups keep their earlier offsets in the target, or start at the log start offsets",
        first_names(lacking)
    )
}
