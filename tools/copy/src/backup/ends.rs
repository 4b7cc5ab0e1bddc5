//! Chooses the offset at which a restore ends each partition, so that it shows only whole
//! transactions.
//!
//! The limit is the end of the backup, or the first record at or after `--until`. In a tier
//! location, it is the first commit marker after the moment. The first row that applies decides:
//!
//! | at the limit | the partition ends |
//! |---|---|
//! | no transaction is unfinished | at the limit |
//! | it is the backup's moment, and only unfinished transactions follow their start | at that start |
//! | it is the backup's moment, or a long chain of transactions overlaps | at the limit, without the unfinished ones |
//! | otherwise | before the chain of overlapping transactions |

use super::gap::Gap;
use super::reader::{FileCheckResult, SavedLog, TransactionBatch};
use super::safe_offsets::LackingPartition;
use super::snapshot::Snapshot;
use super::verify::check_files;
use crate::error::Error;
use crate::report::Reporter;
use crate::text::{first_names, pluralize};
use crate::transfer::cut::{describe_split, describe_unmarked};
use crate::transfer::log::Log;
use crate::transfer::plan::TopicPlan;
use crate::transfer::schemas::NamedSchemas;
use crate::transfer::source::SourceTopic;
use planted::planted;
use protocol::api::TransactionSpans;
use serde::Serialize;
use std::collections::BTreeMap;

/// The maximum number of partitions that get warnings of their own.
const LISTED_MAX: usize = 20;

/// The consequences of the offsets at which a restore ends its partitions.
#[derive(Debug, Default)]
pub(super) struct Ends {
    /// The warnings for the plan.
    pub(super) lines: Vec<String>,
    /// The warnings about aborted transactions, by the name of the partition. Whether they apply
    /// depends on the target; see [`abort_warnings`].
    pub(super) aborts: BTreeMap<String, String>,
    /// The partitions that lack committed transactions which the offsets of the backup rely on.
    pub(super) lacking: Vec<LackingPartition>,
    /// Why the restore may show only a part of a transaction, if it may.
    pub(super) split: Option<String>,
    /// The partitions that end within their compacted range. A key that was written both before and
    /// after that end may have lost its earlier value.
    pub(super) compacted: Vec<String>,
    pub(super) stored: Vec<StoredEnd>,
    /// The schemas that the records from a tier location name.
    pub(super) schemas: NamedSchemas,
}

impl Ends {
    /// Returns why the restore may lack the values that keys had at `--until`, if it may.
    pub(super) fn describe_compacted(&self) -> Option<String> {
        (!self.compacted.is_empty()).then(|| {
            format!(
                "compaction has passed the time of --until in {}, so keys that were written again later may have \
                 no value, and transactions may be incomplete",
                first_names(&self.compacted)
            )
        })
    }
}

/// What a restore takes of a partition in a tier location.
#[derive(Debug, Clone, Serialize)]
pub struct StoredEnd {
    /// The name of the topic in the location.
    pub topic: String,
    /// The number of the partition.
    pub partition: u32,
    /// The first offset.
    pub log_start_offset: u64,
    /// The offset after the last one. Later records were not uploaded, or not with their whole
    /// transaction.
    pub end_offset: u64,
    /// The offsets in between whose records are lost.
    pub gaps: Vec<Gap>,
    /// False if the partition's manifest is missing, or if records are missing that no operator has
    /// discarded.
    pub is_complete: bool,
    /// The offset below which no transaction is left out.
    #[serde(skip)]
    pub(super) stable_end: u64,
}

impl StoredEnd {
    pub(super) fn lines(&self) -> Vec<String> {
        let Self { topic, partition, log_start_offset: start, end_offset: end, gaps, .. } = self;
        let range = format!("= {topic}-{partition}: from offset {start}, ends at offset {end}");
        let gaps = gaps.iter().map(|gap| format!("! {topic}-{partition}: {}", gap.describe()));
        [range].into_iter().chain(gaps).collect()
    }
}

/// What is known about the transactions of a partition, beyond the records that are restored.
#[derive(Debug, Clone, Copy)]
struct CommitCoverage {
    has_transactions: bool,
    /// Whether the source may have had commits that the files lack. That is always so in a tier
    /// location, to which partitions upload at different times.
    may_lack_commits: bool,
}

/// Follows the transactions of one partition through its files.
#[derive(Debug, Default)]
struct Scan {
    /// The offset of the first record at or after `--until`, once it is found.
    limit: Option<u64>,
    /// The end of the partition at the backup's moment, if the files go on after it.
    moment_end: Option<u64>,
    /// The first commit marker after that, if it precedes the limit.
    later_commit: Option<u64>,
    /// The transactions that are unfinished at the limit.
    spans: TransactionSpans,
    /// The epoch of each producer's last transaction that ends before the limit, and that is
    /// restored in any case.
    kept: BTreeMap<i64, i16>,
    /// The first and the last epoch of each producer's complete transactions in the current chain.
    chained: BTreeMap<i64, (i16, i16)>,
    /// The epoch of each producer's first transaction that is left out.
    dropped: BTreeMap<i64, i16>,
    /// Whether a transaction that is left out may have begun where compaction has removed the
    /// boundaries.
    may_continue_compacted: bool,
    /// By producer, whether its first batch in the scan follows earlier ones of its epoch.
    began_earlier: BTreeMap<i64, bool>,
}

impl Scan {
    /// Returns whether `--until` has cut the partition.
    fn is_cut_by_time(&self) -> bool {
        self.limit != self.later_commit
    }

    fn follow(&mut self, file: FileCheckResult) {
        self.limit = self.limit.or(file.cutoff);
        for batch in file.transactions {
            let TransactionBatch { offset, producer_id, epoch, .. } = batch;
            if batch.is_marker
                && self.moment_end.is_some_and(|end| offset >= end)
                && self.limit.is_none_or(|limit| offset < limit)
            {
                (self.later_commit, self.limit) = (Some(offset), Some(offset));
            }
            self.began_earlier.entry(producer_id).or_insert(!batch.is_first && !batch.is_marker);
            if self.limit.is_some_and(|limit| offset >= limit) {
                if !batch.is_marker {
                    self.dropped.entry(producer_id).or_insert(epoch);
                }
            } else if !batch.is_marker {
                self.spans.write(producer_id, epoch, offset);
            } else if let Some(span) = self.spans.end(producer_id) {
                self.chained.entry(producer_id).or_insert((span.epoch, span.epoch)).1 = span.epoch;
                if self.spans.is_empty() {
                    self.keep_chained();
                }
            }
        }
    }

    fn keep_chained(&mut self) {
        let chained = std::mem::take(&mut self.chained);
        self.kept.extend(chained.into_iter().map(|(producer_id, (_, last))| (producer_id, last)));
    }

    /// Sorts the transactions of the last chain into those that are restored and those that are
    /// left out.
    fn finish(&mut self, keeps_chain: bool) {
        self.dropped.extend(self.spans.open().iter().map(|(id, span)| (*id, span.epoch)));
        if keeps_chain {
            self.keep_chained();
        }
        self.dropped.extend(self.chained.iter().map(|(id, (first, _))| (*id, *first)));
        self.may_continue_compacted = self
            .dropped
            .keys()
            .any(|id| !self.kept.contains_key(id) && self.began_earlier.get(id) == Some(&true));
    }
}

/// Ends each partition between transactions. This verifies the objects of a tier location, and with
/// `until` all files.
pub(super) async fn choose(
    sources: &mut [(SourceTopic, Vec<SavedLog<'_>>)],
    until: Option<i64>,
    snapshot: &Snapshot,
    reporter: &dyn Reporter,
) -> Result<Ends, Error> {
    let has_moment = snapshot.moment_ms.is_some();
    let mut ends = Ends::default();
    let mut scans = scan(sources, until, &mut ends.schemas, reporter).await?;
    let mut unbounded = Vec::new();
    let mut coverages = Vec::new();
    let mut remaining = scans.iter_mut();
    for (topic, logs) in sources.iter_mut() {
        for ((number, log), scan) in (0..).zip(logs.iter_mut()).zip(remaining.by_ref()) {
            let saved = log.saved();
            let is_at_moment = has_moment && !scan.is_cut_by_time();
            let stable_end = if is_at_moment {
                end_at_moment(log, scan, &mut ends)
            } else {
                end_partition(log, scan, &mut ends)
            };
            let commits_end = saved.transactions.as_ref().map_or(0, |saved| saved.commits_end);
            // A partition that read no records has not updated `commits_end`. The backup has a
            // caveat if its final check found commits among the records that it left out.
            let left_out_end = saved.offsets_end.filter(|_| !snapshot.caveats.is_empty());
            let lacks_commits = stable_end < commits_end.max(left_out_end.unwrap_or(0));
            coverages.push(CommitCoverage {
                has_transactions: commits_end > 0 || !scan.began_earlier.is_empty(),
                may_lack_commits: log.is_in_location()
                    || (!has_moment && scan.limit.is_none() && lacks_commits),
            });
            if let Some(gaps) = saved.gaps.clone() {
                let (topic, range) = (topic.name.to_string(), log.ends());
                if stable_end < saved.offsets_end.unwrap_or(0) {
                    ends.lacking.push(LackingPartition {
                        topic: topic.clone(),
                        number,
                        stable_end,
                    });
                }
                let (log_start_offset, end_offset) = (range.log_start_offset, range.high_watermark);
                let partition = number;
                ends.stored.push(StoredEnd {
                    topic,
                    partition,
                    log_start_offset,
                    end_offset,
                    gaps,
                    is_complete: saved.is_complete,
                    stable_end,
                });
                continue;
            }
            let Some(transactions) = &saved.transactions else {
                // A cluster that reports no leader epochs has no transactions either.
                unbounded.extend((!saved.epochs.is_empty()).then(|| log.name()));
                continue;
            };
            let has_compacted_commits =
                stable_end < transactions.unmarked_below.min(transactions.commits_end);
            let is_cut = !is_at_moment && (scan.limit.is_some() || stable_end < saved.stable_end());
            if is_cut && (!scan.dropped.is_empty() || has_compacted_commits) {
                ends.lacking.push(LackingPartition {
                    topic: topic.name.to_string(),
                    number,
                    stable_end,
                });
            }
        }
        topic.partitions = logs.iter().map(|log| Some(log.ends())).collect();
    }
    shorten(&mut ends.lines);
    let names = sources.iter().flat_map(|(_, logs)| logs).map(Log::name);
    let verdicts = split_by_time(&scans).into_iter().zip(split_by_unknown_commits(&coverages));
    let mut split: Vec<String> = names
        .zip(verdicts)
        .filter_map(|(name, (by_time, by_unknown))| (by_time || by_unknown).then_some(name))
        .collect();
    if has_moment && ends.lacking.is_empty() {
        // No transaction is split, because every partition has exactly the commits of the moment.
        split.clear();
    }
    if !split.is_empty() {
        let reason = ends.split.insert(describe_split(&split));
        ends.lines.push(format!("! {reason}"));
    }
    ends.lines.extend(ends.describe_compacted().map(|reason| format!("! {reason}")));
    if !unbounded.is_empty() {
        let reason = describe_unbounded(&unbounded);
        ends.lines.push(format!("! {reason}"));
        ends.split.get_or_insert(reason);
    }
    if planted!(OffsetsAheadOfOutput) {
        ends.lacking.clear();
    }
    Ok(ends)
}

/// Returns the warnings in `aborts` for the partitions that the restore writes to, or in which an
/// interrupted restore has left transactions unfinished. The restore aborts nothing elsewhere.
pub(super) fn abort_warnings(
    mut aborts: BTreeMap<String, String>,
    topics: &[(TopicPlan, Vec<SavedLog<'_>>)],
) -> Vec<String> {
    let mut lines = Vec::new();
    for (topic, logs) in topics {
        for (log, planned) in logs.iter().zip(&topic.partitions) {
            if planned.end < log.ends().high_watermark || !planned.unfinished.is_empty() {
                lines.extend(aborts.remove(&log.name()));
            }
        }
    }
    shorten(&mut lines);
    lines
}

/// Replaces the warnings beyond the limit with their number.
fn shorten(lines: &mut Vec<String>) {
    if lines.len() > LISTED_MAX {
        let more = pluralize(lines.len() - LISTED_MAX, "more such warning");
        lines.truncate(LISTED_MAX);
        lines.push(format!("! and {more}"));
    }
}

/// Returns the transactions of each partition up to its limit.
async fn scan(
    sources: &[(SourceTopic, Vec<SavedLog<'_>>)],
    until: Option<i64>,
    schemas: &mut NamedSchemas,
    reporter: &dyn Reporter,
) -> Result<Vec<Scan>, Error> {
    let logs: Vec<&SavedLog<'_>> = sources.iter().flat_map(|(_, logs)| logs).collect();
    let mut scans: Vec<Scan> = logs
        .iter()
        .map(|log| Scan { moment_end: log.saved().moment_end, ..Scan::default() })
        .collect();
    let scanned = logs.iter().map(|log| {
        let is_scanned = until.is_some() || log.is_in_location();
        if is_scanned { log.saved().files.as_slice() } else { &[] }
    });
    if scanned.clone().any(|files| !files.is_empty()) {
        let files = logs.iter().zip(scanned.clone());
        let files = files.flat_map(|(log, files)| files.iter().map(|file| (*log, file)));
        let counts = scanned.map(<[_]>::len).enumerate();
        let mut owners = counts.flat_map(|(index, count)| std::iter::repeat_n(index, count));
        let follow = |file: FileCheckResult| {
            if let Some(scan) = owners.next().and_then(|index| scans.get_mut(index)) {
                if scan.limit.is_none() {
                    schemas.add(file.schemas.iter());
                }
                scan.follow(file);
            }
        };
        check_files(&files.collect::<Vec<_>>(), until, reporter, follow).await?;
    }
    let uncut = logs.iter().zip(&mut scans).filter(|(_, scan)| scan.limit.is_none());
    for (log, scan) in uncut.filter(|(log, _)| !log.is_in_location()) {
        scan.spans = log.saved().transactions.clone().unwrap_or_default().unfinished;
    }
    Ok(scans)
}

/// Ends a partition with the commits of the backup's moment, and returns the offset below which it
/// has all of them.
fn end_at_moment(log: &mut SavedLog<'_>, scan: &mut Scan, ends: &mut Ends) -> u64 {
    let Ends { lines, aborts, .. } = ends;
    let (name, saved) = (log.name(), log.saved());
    let limit = scan.limit.unwrap_or(saved.next);
    scan.finish(true);
    let settled_end = saved.transactions.as_ref().and_then(|it| it.settled_end);
    match scan.spans.open().values().map(|span| span.first_offset).min() {
        // End before the first open transaction. Nothing then needs aborting, so a later restore or
        // a mirror can continue the topic.
        Some(first) if settled_end.is_some_and(|end| end <= first) => log.truncate(first),
        Some(_) => {
            log.truncate(limit);
            let open = pluralize(scan.spans.open().len(), "transaction");
            let warning = format!(
                "= {name}: the restore aborts {open} that had not committed at the moment, so no \
                 later restore or mirror can continue this topic"
            );
            aborts.insert(name.clone(), warning);
        }
        None => log.truncate(limit),
    }
    if scan.later_commit.is_some() {
        lines.push(format!(
            "! {name} ends at offset {limit} instead of {}, before the first commit after the moment",
            saved.next
        ));
    }
    limit
}

/// Ends one partition, and returns the offset below which it has all records.
fn end_partition(log: &mut SavedLog<'_>, scan: &mut Scan, ends: &mut Ends) -> u64 {
    let Ends { lines, aborts, split, compacted, .. } = ends;
    let name = log.name();
    let limit = scan.limit.unwrap_or(log.saved().next);
    let keeps_chain = scan.spans.is_long_chain();
    scan.finish(keeps_chain);
    let mut stable_end = limit;
    match scan.spans.chain_start() {
        None => log.truncate(limit),
        Some(_) if keeps_chain => {
            log.truncate(limit);
            stable_end = scan.spans.stable_offset().unwrap_or(limit);
            let unfinished = pluralize(scan.spans.open().len(), "unfinished transaction");
            let warning = format!(
                "! {name}: transactions overlap up to offset {limit}, so the restore aborts {unfinished}; a later \
                 restore or mirror cannot continue this topic"
            );
            aborts.insert(name.clone(), warning);
        }
        Some(start) => {
            log.truncate(start);
            stable_end = start;
            lines.push(format!(
                "! {name} ends at offset {start} instead of {limit}, which is in the middle of a transaction"
            ));
        }
    }
    let compacted_below = log.compacted_below();
    let saved = log.saved().transactions.as_ref();
    let unmarked_below = saved.map_or(0, |saved| saved.unmarked_below).max(compacted_below);
    let may_split = limit < unmarked_below || (unmarked_below > 0 && scan.may_continue_compacted);
    if scan.limit.is_some() && limit < compacted_below {
        compacted.push(name);
    } else if scan.limit.is_some() && may_split {
        let reason = describe_unmarked(&name, unmarked_below);
        lines.push(format!("! {reason}"));
        split.get_or_insert(reason);
    }
    stable_end
}

/// Returns for each partition whether it may lack its part of a transaction that another one has.
/// The producers of the commits that were never saved are unknown, so any transaction counts.
fn split_by_unknown_commits(partitions: &[CommitCoverage]) -> Vec<bool> {
    let count = partitions.iter().filter(|partition| partition.has_transactions).count();
    let is_split =
        |own: &CommitCoverage| own.may_lack_commits && count > usize::from(own.has_transactions);
    partitions.iter().map(is_split).collect()
}

/// Returns for each partition whether it leaves out a saved transaction of which another partition
/// may restore a part. A producer's epoch can cover several transactions, so a partition that is
/// consistent can count as split.
fn split_by_time(scans: &[Scan]) -> Vec<bool> {
    let mut kept: BTreeMap<i64, Vec<(usize, i16)>> = BTreeMap::new();
    for (index, scan) in scans.iter().enumerate() {
        for (producer_id, epoch) in &scan.kept {
            kept.entry(*producer_id).or_default().push((index, *epoch));
        }
    }
    let is_split = |index: usize, scan: &Scan| {
        scan.dropped.iter().any(|(producer_id, dropped)| {
            let mut elsewhere = kept.get(producer_id).into_iter().flatten();
            elsewhere.any(|(other, epoch)| *other != index && epoch >= dropped)
        })
    };
    scans.iter().enumerate().map(|(index, scan)| is_split(index, scan)).collect()
}

fn describe_unbounded(partitions: &[String]) -> String {
    format!(
        "an earlier release saved no transaction boundaries for {}, so the restore may show part of a transaction \
         or leave group offsets ahead of their output",
        first_names(partitions)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_commits_split_a_transaction_only_beside_another_partition_with_transactions() {
        let [plain, whole, unsaved, partial] =
            [(false, false), (true, false), (false, true), (true, true)].map(
                |(has_transactions, may_lack_commits)| CommitCoverage {
                    has_transactions,
                    may_lack_commits,
                },
            );
        for (partitions, expected) in [
            ([partial, plain], [false, false]),
            ([unsaved, unsaved], [false, false]),
            ([whole, whole], [false, false]),
            ([whole, unsaved], [false, true]),
            ([partial, unsaved], [false, true]),
            ([partial, whole], [true, false]),
            ([partial, partial], [true, true]),
        ] {
            assert_eq!(split_by_unknown_commits(&partitions), expected, "{partitions:?}");
        }
    }
}
