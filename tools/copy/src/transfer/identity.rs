//! Decides whether an existing target topic is a copy of the source topic, so that copying can
//! resume. A topic's *origin* is the source cluster and topic that the target's metadata records
//! for it.
//!
//! | the target topic | is accepted if none of its records differs from the source's, and |
//! |---|---|
//! | has never been written to | always |
//! | has this source as its origin, and had no other writer | its recorded leader epochs match the source's |
//! | has had another writer, or has another source | the source has the last record of each partition |
//! | has an earlier topic of the same name as its origin | never |
//! | has no origin | it shares a record with the source, or the source's retention or compaction explains why it shares none |
//!
//! With `--adopt`, a topic is accepted unless its leader epochs or records conflict with the
//! source's.

use super::compare::{self, LogTailComparison, UncopiedTombstones};
use super::lineage::{self, Lineage};
use super::log::{History, Log};
use super::source::SourceTopic;
use crate::error::{Error, ErrorKind};
use planted::planted;
use protocol::api::{
    CopyKind, CopyState, EpochStart, InventoryTopic, OriginView, PartitionHistory,
    TransactionHistory,
};
use std::ops::Range;

/// The evidence that is required to accept an existing topic as a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TopicMatchRequirement {
    /// The recorded leader epochs must be consistent with the source's.
    Epochs,
    /// The source must have the last record of each partition.
    LastRecord,
    /// The topic must share some record with the source.
    AnyRecord,
    /// The user declared the topic to be a copy with `--adopt`, so no evidence is required.
    Adopted,
}

/// The result of checking one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PartitionCheckResult {
    /// The partition shares a record with the source, or was adopted.
    Confirmed,
    /// The partition is consistent with being a copy, although its records do not prove it.
    Plausible,
    /// The partition has records that cannot be compared, because the source has none at those
    /// offsets.
    Unconfirmed,
}

/// A partition of an existing target topic, paired with its source partition.
pub(super) struct PartitionPair<'a, S, C> {
    pub(super) source: &'a S,
    pub(super) history: &'a PartitionHistory,
    pub(super) copy: &'a C,
    /// The offset range of the copy.
    pub(super) copied: Range<u64>,
    /// The source's leader epochs, as recorded when the copy was written.
    pub(super) recorded: &'a [EpochStart],
}

/// Returns the evidence that a non-empty target topic requires. Fails if it is a copy of a deleted
/// topic of the same name.
pub(super) fn match_requirement(
    source: &SourceTopic,
    target: &InventoryTopic,
) -> Result<TopicMatchRequirement, Error> {
    let source_of = |origin: &OriginView| (origin.source_cluster_id, origin.source_topic_id);
    let Some(origin) = &target.origin else {
        return Ok(if target.id == source.id {
            TopicMatchRequirement::Epochs
        } else {
            TopicMatchRequirement::AnyRecord
        });
    };
    if source_of(origin) == (source.cluster_id, source.id) {
        return Ok(match origin.state {
            CopyState::Claimed | CopyState::Released => TopicMatchRequirement::Epochs,
            CopyState::Written | CopyState::Promoted => TopicMatchRequirement::LastRecord,
        });
    }
    // A source that was restored from a backup has a new id, but the same records.
    let is_restored = source.origin.as_ref().map(source_of) == Some(source_of(origin));
    if origin.source_cluster_id != source.cluster_id || is_restored {
        return Ok(TopicMatchRequirement::LastRecord);
    }
    if planted!(CopyJoinsTopics) {
        return Ok(TopicMatchRequirement::Adopted);
    }
    let reason =
        "it is a copy of an earlier topic of that name, which was deleted and created again";
    Err(mismatch_failure(source.name.as_str(), reason))
}

impl<S: Log, C: Log> PartitionPair<'_, S, C> {
    /// Fails if the partition's leader epochs or records conflict with the source's. Otherwise
    /// returns the results of both comparisons.
    pub(super) async fn check_consistent(&self) -> Result<(Lineage, LogTailComparison), Error> {
        let name = self.copy.name();
        let end = self.copied.end;
        let ends = self.history.ends;
        let lineage = lineage::compare(self.recorded, self.history, end);
        check_lineage(&name, lineage, ends.high_watermark, end)?;
        if planted!(CopyIgnoresRecovery) && !self.recorded.is_empty() {
            return Ok((Lineage::Same, LogTailComparison::LastMatches));
        }
        let overlap = self.copied.start.max(ends.log_start_offset)..end;
        match compare::last_records(self.source, self.copy, overlap).await? {
            LogTailComparison::Differs(offset) => {
                Err(mismatch_failure(&name, &format!("the source differs at offset {offset}")))
            }
            evidence @ (LogTailComparison::LastMatches
            | LogTailComparison::EarlierMatches
            | LogTailComparison::NothingInCommon) => Ok((lineage, evidence)),
        }
    }

    /// Checks a partition whose end offset is above zero against the required evidence.
    pub(super) async fn check(
        &self,
        requirement: TopicMatchRequirement,
        is_compacted: bool,
    ) -> Result<PartitionCheckResult, Error> {
        let (lineage, evidence) = self.check_consistent().await?;
        if evidence == LogTailComparison::LastMatches
            || requirement == TopicMatchRequirement::Adopted
        {
            return Ok(PartitionCheckResult::Confirmed);
        }
        let name = self.copy.name();
        let source_start = self.history.ends.log_start_offset;
        let is_empty = compare::first_offset(self.copy, self.copied.clone()).await?.is_none();
        match requirement {
            _ if is_empty && self.copied.end <= source_start => Ok(PartitionCheckResult::Plausible),
            TopicMatchRequirement::Epochs if lineage == Lineage::Recovered => {
                Err(recovered_failure(&name))
            }
            TopicMatchRequirement::LastRecord => Err(unverifiable_failure(
                &name,
                "it has had another writer or source, and its last record is not in the source",
            )),
            TopicMatchRequirement::Epochs | TopicMatchRequirement::Adopted => {
                Ok(PartitionCheckResult::Plausible)
            }
            TopicMatchRequirement::AnyRecord if evidence == LogTailComparison::EarlierMatches => {
                Ok(PartitionCheckResult::Confirmed)
            }
            TopicMatchRequirement::AnyRecord if is_empty => Ok(PartitionCheckResult::Plausible),
            // If this is a real copy, compaction removed its records from the source because every
            // key has a later record there.
            TopicMatchRequirement::AnyRecord if is_compacted => {
                let copied = self.copied.clone();
                let missing = compare::missed_tombstones(
                    self.source,
                    self.copy,
                    copied,
                    UncopiedTombstones::Trust,
                )
                .await?;
                Ok(if missing.is_empty() {
                    PartitionCheckResult::Plausible
                } else {
                    PartitionCheckResult::Unconfirmed
                })
            }
            TopicMatchRequirement::AnyRecord if source_start == self.copied.end => {
                Ok(PartitionCheckResult::Plausible)
            }
            TopicMatchRequirement::AnyRecord => Ok(PartitionCheckResult::Unconfirmed),
        }
    }
}

/// Fails if transactions were aborted in one log, because it had only a part of them, and the other
/// log has the rest. `end` is the end offset of the copy. Returns the offset at which its copied
/// records end.
pub(super) fn check_cuts(
    name: &str,
    end: u64,
    copy: &TransactionHistory,
    source: &History,
    requirement: TopicMatchRequirement,
    kind: CopyKind,
) -> Result<u64, Error> {
    let source_cut = source.transactions.as_ref().and_then(|it| it.cut);
    if requirement == TopicMatchRequirement::AnyRecord
        && source_cut.is_some_and(|it| it.start < end)
    {
        let reason = "the source has aborted transactions that it had copied only in part";
        return Err(mismatch_failure(name, reason));
    }
    match copy.cut.filter(|cut| cut.end == end) {
        None => Ok(end),
        // A rerun of a restore finds the aborts that its first run wrote.
        Some(cut) if kind == CopyKind::Restore && cut.start == source.ends.high_watermark => {
            Ok(cut.start)
        }
        Some(_) => Err(mismatch_failure(
            name,
            "it ends with transactions that were copied in part and then aborted",
        )),
    }
}

/// Fails if at least one partition of the topic is unconfirmed and none is confirmed.
pub(super) fn check_results(topic: &str, results: &[PartitionCheckResult]) -> Result<(), Error> {
    if results.contains(&PartitionCheckResult::Unconfirmed)
        && !results.contains(&PartitionCheckResult::Confirmed)
    {
        let reason = "it has no recorded origin, and no record in common with the source";
        return Err(unverifiable_failure(topic, reason));
    }
    Ok(())
}

/// Fails if the source ends before `end`, the end offset of the copy, or has diverged from the
/// copy.
pub(super) fn check_lineage(
    name: &str,
    lineage: Lineage,
    source_end: u64,
    end: u64,
) -> Result<(), Error> {
    if planted!(CopyIgnoresRecovery) && lineage == Lineage::Diverged {
        return Ok(());
    }
    let reason = match lineage {
        Lineage::Shorter => format!(
            "it ends at offset {end}, and the source at {source_end}, so the source was truncated or the copy had another writer"
        ),
        Lineage::Diverged => format!(
            "the source lost records before offset {end}, for example in `ottla recover` or an \
             unclean leader election, and now has different records at those offsets"
        ),
        Lineage::Same | Lineage::Recovered | Lineage::Unknown => return Ok(()),
    };
    Err(mismatch_failure(name, &reason))
}

/// Returns the error for a copy whose source went through `ottla recover` and may have been
/// truncated at an unknown offset.
pub(super) fn recovered_failure(name: &str) -> Error {
    unverifiable_failure(name, "the source was recovered, and no longer has the records to compare")
}

/// Returns the error for a topic or partition that is not a copy of its source.
pub(super) fn mismatch_failure(name: &str, reason: &str) -> Error {
    // The hint deliberately contains no command: if pasted, it would run against the default
    // cluster, which may be the source.
    Error::new(ErrorKind::Conflict, format!("{name} does not match its source: {reason}"))
        .hint("the target may have the only copy of some records; leave the topic out, or save them and delete the topic \
         in the target cluster, so that it is copied from the start")
}

fn unverifiable_failure(name: &str, reason: &str) -> Error {
    Error::new(ErrorKind::Conflict, format!("{name} may not match its source: {reason}")).hint(
        "if the topic is a copy, pass --adopt TOPIC; otherwise delete it in the target cluster",
    )
}
