//! Copies the transactions of an Ottla source one moment at a time, so that a forced promotion
//! finds each of them whole or absent, with the group offsets of the same moment.
//!
//! A partition is copied freely up to its next commit marker or open transaction. A *round* then:
//!
//! 1. takes a moment of the source;
//! 2. reads what the copies lack of it into memory, so that the loss of the source cannot stop it;
//! 3. reports to the target that it is writing, which a promotion can refuse;
//! 4. releases the markers, waits for the copies, and commits the group offsets;
//! 5. reports that the copies are whole.
//!
//! A round that does not fit into [`STAGED_BYTES_MAX`], such as the first, reads while it writes.

use super::engine::Mirror;
use super::markers::Goals;
use super::source::{Place, SourceLog};
use crate::error::{Error, ErrorKind};
use crate::transfer::batch::{span, total_bytes};
use crate::transfer::log::{Page, read_undecided_with_history};
use crate::transfer::moment::Moment;
use crate::transfer::remote::CONCURRENT_REQUESTS_MAX;
use client::Call;
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::{MirrorRound, RoundState};
use reqwest::Method;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::sleep;
use uuid::Uuid;

/// The maximum size of the records that a round reads before it writes.
const STAGED_BYTES_MAX: u64 = 128 << 20;
/// The interval at which a round checks whether its writes have finished.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How far a round has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Copied {
    /// The copies have every transaction of the moment.
    Whole,
    /// The copies have every transaction of the moment, except in these topics, which are failing.
    Without(Vec<String>),
    /// Nothing was written, for this reason.
    Nothing(String),
}

/// Sends the mirror's report to the target, after `change`.
pub(super) async fn report(
    mirror: &Mirror<'_>,
    change: impl FnOnce(&mut MirrorRound),
) -> Result<(), Error> {
    let mut round = mirror.rounds.report.lock().clone();
    change(&mut round);
    let is_writing = round.state == RoundState::Writing;
    if !is_writing {
        // Save the round before sending it, so that the next report repeats it if this one is lost.
        mirror.rounds.report.lock().clone_from(&round);
    }
    let target = mirror.session.target();
    let path = format!("/v1/copy-sessions/{}/round", mirror.session.id());
    let call = Call::new(Method::PUT, path).json(&round).repeatable();
    target.retry(|| target.client().call(&call)).await?;
    *mirror.rounds.report.lock() = round;
    Ok(())
}

/// Takes steps 2 to 4 of a round, except for the group offsets. `previous` is the moment before.
pub(super) async fn copy_moment(
    mirror: &Mirror<'_>,
    moment: &Moment,
    previous: Option<&Moment>,
) -> Result<Copied, Error> {
    if let Some(name) = moment.first_missing(&|name| is_copied(mirror, name)) {
        return Ok(Copied::Nothing(format!("{name} has no leader in the source")));
    }
    let end_of = |name: &str, place| is_copied(mirror, name).then(|| mirror.rounds.end(place));
    let Some(goals) = goals(moment, previous, end_of) else { return Ok(Copied::Whole) };
    let _staged = StagedPages(mirror);
    stage(mirror, moment, &goals).await?;
    match report(mirror, |round| round.state = RoundState::Writing).await {
        Err(failure) if failure.kind == ErrorKind::Conflict => {
            return Ok(Copied::Nothing("a promotion is in progress".to_owned()));
        }
        reported => reported?,
    }
    mirror.rounds.released.send_replace(Some(goals.clone()));
    loop {
        let mut failing = Vec::new();
        let mut is_writing = false;
        for (place, _) in goals.iter().filter(|(place, goal)| mirror.rounds.end(**place) < **goal) {
            let Some((name, _)) = moment.topics.get(&place.0) else { continue };
            if !is_copied(mirror, name) {
                continue;
            }
            if is_failing(mirror, name, place.0) {
                failing.push(name.clone());
            } else {
                is_writing = true;
            }
        }
        if !is_writing {
            failing.dedup();
            return Ok(if failing.is_empty() { Copied::Whole } else { Copied::Without(failing) });
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn is_copied(mirror: &Mirror<'_>, name: &str) -> bool {
    (mirror.options.is_selected)(name)
        && !mirror.progress().topics.get(name).is_some_and(|topic| topic.is_promoted)
}

/// Returns whether the copy of a topic has stopped, so that no round can wait for it.
fn is_failing(mirror: &Mirror<'_>, name: &str, id: Uuid) -> bool {
    let progress = mirror.progress();
    progress.topics.get(name).is_none_or(|topic| match topic.ids {
        Some((source, _)) => source != id,
        None => !topic.errors.is_empty(),
    })
}

/// Returns the offsets up to which a round copies partitions: the last commit of the moment, the
/// input that groups had read by then, and all records behind a transaction that has stayed open
/// since the `previous` moment. The mirror waits for a shorter transaction to end, so that it
/// copies few aborted records.
///
/// Returns `None` if the copies lack only input, because the offsets then rely on no missing
/// output. `end_of` returns the end of a copy, or `None` if its topic is not copied.
fn goals(
    moment: &Moment,
    previous: Option<&Moment>,
    end_of: impl Fn(&str, Place) -> Option<u64>,
) -> Option<Goals> {
    let mut ranges = BTreeMap::new();
    for (id, (name, partitions)) in &moment.topics {
        for number in (0..).take(partitions.len()) {
            let Some(end) = end_of(name, (*id, number)) else { continue };
            let ends = moment.ends(*id, number);
            let is_blocked = ends.last_stable_offset < ends.high_watermark
                && previous.map(|it| it.ends(*id, number)).is_some_and(|earlier| {
                    earlier.last_stable_offset == ends.last_stable_offset
                        && earlier.last_stable_offset < earlier.high_watermark
                });
            let goal = if is_blocked { u64::MAX } else { ends.commits_end };
            ranges.insert((*id, number), end..goal.min(ends.high_watermark));
        }
    }
    if ranges.values().all(Range::is_empty) {
        return None;
    }
    for ((_, id, number), (offset, _)) in &moment.offsets.rows {
        if let Some(range) = ranges.get_mut(&(*id, *number)) {
            range.end = range.end.max(moment.ends(*id, *number).high_watermark.min(*offset));
        }
    }
    let lacking = ranges.into_iter().filter(|(_, range)| !range.is_empty());
    Some(lacking.map(|(place, range)| (place, range.end)).collect())
}

/// Frees the staged pages when a round ends.
struct StagedPages<'a, 'm>(&'a Mirror<'m>);

impl Drop for StagedPages<'_, '_> {
    fn drop(&mut self) {
        self.0.source.staged.lock().clear();
    }
}

/// Reads what the copies lack of their goals.
async fn stage(mirror: &Mirror<'_>, moment: &Moment, goals: &Goals) -> Result<(), Error> {
    let names = goals.keys().filter_map(|(id, _)| Some(moment.topics.get(id)?.0.as_str()));
    let names: BTreeSet<&str> = names.collect();
    let topics = mirror.source.poll(&|name| names.contains(name)).await?.topics;
    let mut logs = Vec::new();
    for topic in topics {
        if !is_failing(mirror, &topic.name, topic.id) {
            logs.extend(mirror.source.open(topic)?.1);
        }
    }
    let bytes = &AtomicU64::new(0);
    let reads = logs.iter().filter_map(|log| Some((log, *goals.get(&log.place)?)));
    let reads = stream::iter(reads.collect::<Vec<_>>())
        .map(|(log, goal)| Box::pin(stage_partition(mirror, log, goal, bytes)));
    reads.buffer_unordered(CONCURRENT_REQUESTS_MAX).try_collect().await
}

async fn stage_partition(
    mirror: &Mirror<'_>,
    log: &SourceLog<'_>,
    goal: u64,
    bytes: &AtomicU64,
) -> Result<(), Error> {
    let start = mirror.rounds.end(log.place);
    let mut staged = Page { next: start, ..Page::default() };
    while staged.next < goal && bytes.load(Ordering::Relaxed) < STAGED_BYTES_MAX {
        let (page, history) = read_undecided_with_history(log, staged.next).await?;
        // Stop staging at a page whose markers may be gone. The ordinary copy steps handle that
        // rare case.
        if page.next <= staged.next || page.may_lack_markers(staged.next) {
            break;
        }
        bytes.fetch_add(total_bytes(&page.batches), Ordering::Relaxed);
        let from = staged.batches.last().map_or(0, |last| span(last).end);
        staged.batches.extend(page.batches.into_iter().filter(|it| span(it).start >= from));
        (staged.next, staged.log_start) = (page.next, page.log_start);
        (staged.unmarked_below, staged.history) = (page.unmarked_below, Some(history));
        // Keep the earliest read's value, because its transactions may have been open the longest.
        staged.undecided_from = staged.undecided_from.or(page.undecided_from);
    }
    if staged.history.is_some() {
        mirror.source.staged.lock().insert(log.place, (start, staged));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfer::offsets::Offsets;
    use protocol::api::MomentEnds;

    /// Returns a moment of one partition, in which a group may have an offset.
    fn moment([commits_end, stable, end]: [u64; 3], offset: Option<u64>) -> Moment {
        let ends = MomentEnds {
            high_watermark: end,
            last_stable_offset: stable,
            commits_end,
            leader_epoch: 1,
        };
        let rows = offset.map(|it| (("g".to_owned(), Uuid::nil(), 0), (it, String::new())));
        Moment {
            taken_at_ms: 0,
            topics: [(Uuid::nil(), ("t".to_owned(), vec![Some(ends)]))].into(),
            offsets: Offsets { rows: rows.into_iter().collect(), hidden_groups: 0 },
        }
    }

    #[test]
    fn a_round_passes_an_open_transaction_that_is_old_or_precedes_a_commit() {
        for (case, previous, now, offset, expected) in [
            ("plain records", [0, 5, 5], [0, 9, 9], Some(9), None),
            ("a commit", [0, 5, 5], [7, 9, 9], None, Some(7)),
            ("a commit and input", [0, 5, 5], [7, 9, 9], Some(8), Some(8)),
            ("a new open transaction", [0, 5, 5], [0, 5, 9], None, None),
            ("an old open transaction", [0, 5, 6], [0, 5, 9], None, Some(9)),
            ("the next open transaction", [0, 5, 6], [0, 7, 9], None, None),
            ("a commit behind an open one", [0, 5, 5], [8, 5, 9], None, Some(8)),
        ] {
            let goals = goals(&moment(now, offset), Some(&moment(previous, None)), |_, _| Some(5));
            assert_eq!(goals.map(|it| it[&(Uuid::nil(), 0)]), expected, "{case}");
        }
    }
}
