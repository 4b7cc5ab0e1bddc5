//! Copies the records of one partition, a page at a time.
//!
//! Compaction removes a tombstone some time after it has removed the values of its key. A copy that
//! misses the tombstone would keep the key forever. Whenever the source may have removed a
//! tombstone that was not copied, this module searches the copy for such keys, and writes new
//! tombstones for them at offsets that compaction has emptied. Ottla reports when it removes
//! tombstones. Kafka only promises to keep them for a time, so a compacted page from Kafka is safe
//! if the last search was more recent than that.
//!
//! Transactions are copied with their markers, and the target hides each until it is complete. A
//! page ends between transactions where it can, so that a copy which stops there can be continued
//! even after a promotion. Only a mirror's round takes a copy past an open transaction, and the
//! copy then gets that transaction's marker whether it commits or aborts.

use super::batch::{self, RecordWithOffset, span};
use super::compare::UncopiedTombstones;
use super::identity::{self, PartitionPair};
use super::lineage::{self, Lineage};
use super::log::{
    ClusterLog, History, Log, Page, RemoteLog, TombstoneHorizon, read_undecided_with_history,
    read_with_history,
};
use super::lost_markers::{self, LostMarkers, Removed};
use super::plan::{PartitionPlan, TopicPlan};
use super::session::Session;
use super::{compare, schemas};
use crate::error::{Error, ErrorKind};
use planted::planted;
use protocol::api::{PartitionHistory, TransactionSpans};
use protocol::batch::RecordBatch;
use std::ops::Range;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

/// The interval at which a reader checks whether the source has finished removing tombstones.
pub(crate) const COMPACTION_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum time that a reader waits for the source to finish removing tombstones.
pub(crate) const COMPACTION_WAIT_MAX: Duration = Duration::from_mins(30);

/// The copy of one partition.
pub(crate) struct PartitionCopy<'a, L> {
    session: &'a Session<'a>,
    source: &'a L,
    copy: RemoteLog<'a>,
    state: PartitionPlan,
    is_compacted_only: bool,
    /// The source's tombstone horizon when the copy was last checked for missed tombstones, or when
    /// it was empty.
    horizon: Option<TombstoneHorizon>,
    /// When the copy was last checked for missed tombstones, or was empty, for a source without a
    /// horizon.
    checked_at: Option<Instant>,
    /// The tombstones that are still to be written, each with the offset from which it is needed.
    tombstones: Vec<RecordWithOffset>,
    /// When the copy started waiting for the source's compaction.
    waiting_since: Option<Instant>,
    /// The source's last stable offset, while the copy waits for the end of a transaction that lies
    /// beyond it.
    held_at: Option<u64>,
    /// The markers that the source may have removed, or `None` until the copy has looked for any.
    lost_markers: Option<LostMarkers>,
    /// Whether a search for missed tombstones waits until those markers are written.
    is_search_due: bool,
    /// The offset from which commit markers are held back, or `u64::MAX` if none are. While markers
    /// are held, the open transactions below this offset are copied.
    pub(crate) markers_held_from: u64,
}

/// The result of copying one page.
#[derive(Debug, Default)]
pub(crate) struct CopyStepOutcome {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    /// The offsets that the source removed before they were copied.
    pub(crate) missed: Option<Range<u64>>,
    /// The latest timestamp among the copied records.
    pub(crate) timestamp: Option<i64>,
    /// The source's compaction point. Compaction has removed values in favor of later records below
    /// this offset, so the copy may be missing keys until it reaches it.
    pub(crate) compacted_below: u64,
    /// The last stable offset of the source.
    pub(crate) source_end: u64,
    /// Whether the source is removing tombstones, so that the caller should pause.
    pub(crate) must_wait: bool,
    /// Whether nothing more can be copied until the source's last stable offset advances.
    pub(crate) is_at_head: bool,
    /// The commit marker before which the step has stopped, because it is held.
    pub(crate) held_marker: Option<u64>,
    /// Why the copy may show part of a transaction.
    pub(crate) caveat: Option<String>,
}

impl<'a, L: Log> PartitionCopy<'a, L> {
    /// Returns a copy for each partition of a topic whose plan has been applied. `id` is the id of
    /// the target topic.
    pub(crate) fn all(
        session: &'a Session<'a>,
        plan: &TopicPlan,
        id: Uuid,
        logs: &'a [L],
    ) -> Vec<Self> {
        let partitions = (0..).zip(logs.iter().zip(&plan.partitions));
        let copy = |(number, (source, state)): (u32, (&'a L, &PartitionPlan))| Self {
            session,
            source,
            copy: RemoteLog::new(session.target(), &plan.source, id, number),
            state: state.clone(),
            is_compacted_only: plan.source.settings().is_compacted_only(),
            horizon: None,
            checked_at: None,
            tombstones: Vec::new(),
            waiting_since: None,
            held_at: None,
            lost_markers: None,
            is_search_due: false,
            markers_held_from: u64::MAX,
        };
        partitions.map(copy).collect()
    }

    /// Returns the source partition.
    pub(crate) fn source(&self) -> &'a L {
        self.source
    }

    /// Returns the offset at which the copy ends.
    pub(crate) fn end(&self) -> u64 {
        self.state.end
    }

    /// Returns the offset below which the copy shows all records.
    pub(crate) fn stable_end(&self) -> u64 {
        self.state.stable_end()
    }

    /// Aborts the transactions of which the copy has only a part. It cannot be continued
    /// afterwards.
    pub(crate) async fn abort_unfinished(&mut self) -> Result<(), Error> {
        self.end_unfinished(None).await
    }

    async fn end_unfinished(&mut self, commit_below: Option<u64>) -> Result<(), Error> {
        let (topic, partition) = self.copy.topic_partition();
        if !self.state.unfinished.is_empty() {
            let session = self.session.id();
            self.session.target().end_transactions(topic, partition, session, commit_below).await?;
        }
        self.state.unfinished = TransactionSpans::default();
        Ok(())
    }

    /// Returns whether there are records to copy or to trim, given the source's offset range.
    pub(crate) fn is_behind(&self, source: Range<u64>) -> bool {
        self.state.end < source.end || self.state.start < source.start.min(self.state.trim_limit)
    }

    /// Returns whether the copy is empty, or was compared with the source in this leader epoch or a
    /// later one.
    pub(crate) fn is_checked_in_epoch(&self, leader_epoch: u64) -> bool {
        self.state.end == 0
            || self.state.checked_epoch.is_some_and(|checked| checked >= leader_epoch)
    }

    /// Copies the next page. If its records name schemas, they are written only after
    /// `await_schemas` succeeds.
    pub(crate) async fn step(
        &mut self,
        await_schemas: impl Future<Output = Result<(), Error>>,
    ) -> Result<CopyStepOutcome, Error> {
        let from = self.state.end;
        let started_at = Instant::now();
        if from == 0 {
            self.checked_at = Some(started_at);
        }
        if from == 0 && self.horizon.is_none() {
            self.horizon = TombstoneHorizon::of(&self.source.history().await?.partition);
        }
        if let Some(source_end) = self
            .held_at
            .filter(|_| self.markers_held_from <= from || self.markers_held_from == u64::MAX)
        {
            let history = self.source.history().await?;
            self.check_source(&history).await?;
            if history.last_stable_offset == source_end {
                return Ok(CopyStepOutcome { source_end, is_at_head: true, ..Default::default() });
            }
            self.held_at = None;
        }
        let (mut page, history) = self.read_page(from).await?;
        self.check_source(&history).await?;
        page.flatten_if_marker_is_gone(from, &self.state.unfinished, &history);
        let mut outcome = CopyStepOutcome {
            source_end: history.last_stable_offset,
            caveat: None,
            ..CopyStepOutcome::default()
        };
        let compacted = history.compaction_decided.compacted_below;
        outcome.compacted_below =
            if compacted <= history.ends.high_watermark { compacted } else { 0 };
        outcome.caveat = Box::pin(self.find_lost_markers(&page, &history)).await?;
        let mut may_lack_tombstones =
            self.is_search_due || page.may_lack_tombstones(from, self.horizon, &history);
        // Check after half of the tombstone retention. The other half is a margin for the source's
        // clocks and for the duration of its cleaning.
        let mut is_check_due = page.tombstones_kept.is_some_and(|kept| {
            self.checked_at.is_none_or(|checked_at| checked_at.elapsed() >= kept / 2)
        });
        if planted!(CopyKeepsDeleted) {
            may_lack_tombstones = false;
            is_check_due = false;
        }
        if self.lost_markers.as_ref().is_some_and(|lost| !lost.is_empty()) {
            // Postpone the tombstone search, because it cannot read the copy beyond an unfinished
            // transaction.
            self.is_search_due = may_lack_tombstones;
            (may_lack_tombstones, is_check_due) = (false, false);
        }
        if is_check_due {
            // The search follows the read, so it finds every tombstone that this page lacks.
            self.queue_missed_tombstones(&history, UncopiedTombstones::Remember).await?;
            self.checked_at = Some(started_at);
        }
        if may_lack_tombstones {
            // The next step reads the page again, and thereby checks that the horizon did not move
            // during the search.
            outcome.must_wait = !self.find_missed_tombstones(&history).await?;
            return Ok(outcome);
        }
        let log_start = page.log_start;
        let mut limit = page.next.min(lineage::epoch_window(&history.epochs, from).1);
        outcome.is_at_head = page.next >= history.last_stable_offset && limit == page.next;
        let is_held = |batch: &&RecordBatch| {
            batch.is_control()
                && !batch::is_abort(batch)
                && (self.markers_held_from.max(from)..limit).contains(&span(batch).start)
        };
        outcome.held_marker = page.batches.iter().find(is_held).map(|marker| span(marker).start);
        page.is_at_head &= outcome.held_marker.is_none();
        let end = if self.markers_held_from == u64::MAX {
            self.end_between_transactions(&page, limit)
        } else {
            self.end_in_round(&page, limit, outcome.held_marker)
        };
        let mut range = from..end;
        let mut lost_markers = self.lost_markers.clone();
        if let Some(lost) = &mut lost_markers
            && let Some(end) = lost.insert(&self.copy.name(), &mut page.batches, &range)?
        {
            (range.end, limit, outcome.held_marker) = (end, end, None);
            outcome.is_at_head = false;
        }
        let is_blocked = range.is_empty() && from > history.last_stable_offset;
        if (range.end < limit || is_blocked) && outcome.is_at_head && page.is_at_head {
            self.held_at = Some(history.last_stable_offset);
        }
        if !range.is_empty() {
            if page.batches.iter().any(schemas::may_name_schemas)
                && let Err(failure) = await_schemas.await
                && page.batches.iter().any(schemas::names_schemas)
            {
                return Err(failure);
            }
            self.append(page, range, &history, &mut outcome).await?;
            self.lost_markers = lost_markers;
        }
        if !self.is_compacted_only && from == 0 {
            self.state.trim_limit = self.state.trim_limit.max(log_start);
        } else if !self.is_compacted_only && from < log_start {
            outcome.missed = Some(from..log_start);
        }
        let start = log_start.min(self.state.trim_limit).min(self.state.end);
        if self.state.start < start {
            let target = self.session.target();
            let (topic, partition) = self.copy.topic_partition();
            target.retry(|| target.client().trim(topic, partition, start)).await?;
            self.state.start = start;
        }
        Ok(outcome)
    }

    /// Reads the next page. It has abort markers if the copy may need any.
    async fn read_page(&self, from: u64) -> Result<(Page, History), Error> {
        let released = if self.markers_held_from == u64::MAX { 0 } else { self.markers_held_from };
        let needs_aborts = from < released || !self.state.unfinished.is_empty();
        let (mut page, history) = if needs_aborts {
            Box::pin(read_undecided_with_history(self.source, from)).await?
        } else {
            Box::pin(read_with_history(self.source, from)).await?
        };
        page.drop_undecided(from, released);
        Ok((page, history))
    }

    /// Decides the unfinished transactions whose markers the source may not deliver. Returns a
    /// caveat if the copy may then show part of one.
    async fn find_lost_markers(
        &mut self,
        page: &Page,
        history: &History,
    ) -> Result<Option<String>, Error> {
        let from = self.state.end;
        let are_removed = page.may_lack_markers(from);
        let may_hide_aborts = if page.undecided_from.is_some() {
            // This read returns abort markers, except those that a repack has removed.
            lost_markers::may_be_missing(&self.state.unfinished, &page.batches, from..page.next)
        } else {
            // An earlier mirror may have copied part of an aborted transaction, whose records and
            // marker this source hides.
            self.lost_markers.is_none()
        };
        if self.state.unfinished.is_empty() {
            self.lost_markers = Some(LostMarkers::default());
            return Ok(None);
        }
        let is_decided = self.lost_markers.as_ref().is_some_and(|lost| !lost.is_empty());
        if is_decided || !(are_removed || may_hide_aborts) || history.last_stable_offset < from {
            return Ok(None);
        }
        let (source, unfinished) = (self.source, &self.state.unfinished);
        let horizon = history.compaction_decided.tombstones_removed_below;
        let removed = if !are_removed {
            Removed::Aborts
        } else if unfinished.open().values().any(|open| open.first_offset < horizon) {
            Removed::Tombstones
        } else {
            Removed::Markers
        };
        let copied = self.comparable_offsets(history);
        let lost = lost_markers::find(source, &self.copy, unfinished, copied, removed).await?;
        // An abort also hides tombstones, which the source may have applied and removed.
        self.is_search_due |= removed == Removed::Tombstones && !lost.is_empty();
        if are_removed && lost.is_empty() {
            // These transactions have committed, but the source may have removed their markers.
            self.end_unfinished(Some(from)).await?;
        }
        self.lost_markers = Some(lost);
        Ok(are_removed.then(|| format!(
            "{} may show part of a transaction, because the source compacted or removed its end before it was copied",
            self.copy.name()
        )))
    }

    /// Returns the offset up to which a page is copied, at most `limit`. Transactions that are
    /// unfinished there wait for the next page, unless they already fill this one or are part of a
    /// long chain.
    fn end_between_transactions(&self, page: &Page, limit: u64) -> u64 {
        let mut spans = self.state.unfinished.clone();
        page.batches.iter().take_while(|it| span(it).start < limit).for_each(|it| spans.follow(it));
        let Some(start) = spans.chain_start().filter(|_| !spans.is_long_chain()) else {
            return limit;
        };
        let can_wait = page.is_at_head && limit == page.next && self.state.unfinished.is_empty();
        if start > self.state.end || can_wait { start.max(self.state.end) } else { limit }
    }

    /// Returns the offset up to which a page is copied while markers are held. All released ones
    /// are copied, even if other transactions overlap them.
    fn end_in_round(&self, page: &Page, limit: u64, held_marker: Option<u64>) -> u64 {
        let released = self.markers_held_from.min(limit).max(self.state.end);
        let Some(marker) = held_marker else {
            return self.end_between_transactions(page, limit).max(released);
        };
        let mut spans = self.state.unfinished.clone();
        let unheld = page.batches.iter().take_while(|it| span(it).start < marker);
        unheld.for_each(|it| spans.follow(it));
        // End the copy before the transactions that wait for their markers, so that a promotion has
        // nothing to abort.
        let firsts = spans.open().values().map(|span| span.first_offset);
        firsts.min().unwrap_or(marker).max(released)
    }

    /// Checks from the leader epochs that the copy is still a prefix of the source. After a leader
    /// change in the source, also compares the last records.
    async fn check_source(&mut self, history: &PartitionHistory) -> Result<(), Error> {
        let name = self.copy.name();
        let end = self.state.end;
        let ends = history.ends;
        let lineage = lineage::compare(&self.state.epochs, history, end);
        identity::check_lineage(&name, lineage, ends.high_watermark, end)?;
        if lineage == Lineage::Recovered {
            return Err(identity::recovered_failure(&name));
        }
        let is_checked = self.state.checked_epoch == Some(ends.leader_epoch)
            && self.source.reports_replacement();
        if end > 0 && !is_checked {
            let source = self.source;
            let copy = &self.copy;
            let recorded = self.state.epochs.as_slice();
            PartitionPair { source, history, copy, copied: self.state.start..end, recorded }
                .check_consistent()
                .await?;
        }
        self.state.checked_epoch = Some(ends.leader_epoch);
        Ok(())
    }

    /// Queues the tombstones that the copy has missed, and adopts the source's horizon. Returns
    /// `false` if the source is still removing tombstones.
    async fn find_missed_tombstones(&mut self, history: &PartitionHistory) -> Result<bool, Error> {
        let Some(horizon) = TombstoneHorizon::of(history) else {
            if self.waiting_since.get_or_insert_with(Instant::now).elapsed() > COMPACTION_WAIT_MAX {
                return Err(compaction_stuck(&self.source.name()));
            }
            return Ok(false);
        };
        self.queue_missed_tombstones(history, UncopiedTombstones::Trust).await?;
        self.horizon = Some(horizon);
        self.is_search_due = false;
        self.waiting_since = None;
        Ok(true)
    }

    async fn queue_missed_tombstones(
        &mut self,
        history: &PartitionHistory,
        uncopied: UncopiedTombstones,
    ) -> Result<(), Error> {
        let copied = self.comparable_offsets(history);
        self.tombstones =
            compare::missed_tombstones(self.source, &self.copy, copied, uncopied).await?;
        Ok(())
    }

    /// Returns the copied offsets at which only compaction can have removed a source's record.
    fn comparable_offsets(&self, history: &PartitionHistory) -> Range<u64> {
        // Records below the log start offset may have been removed by retention, so their absence
        // does not imply a deleted key.
        let start = if self.is_compacted_only { 0 } else { history.ends.log_start_offset };
        start.max(self.state.start)..self.state.end
    }

    async fn append(
        &mut self,
        page: Page,
        range: Range<u64>,
        history: &PartitionHistory,
        outcome: &mut CopyStepOutcome,
    ) -> Result<(), Error> {
        let (topic, partition) = self.copy.topic_partition();
        if !lineage::epochs_agree(&self.state.epochs, &history.epochs, &range) {
            let epochs = lineage::epoch_window(&history.epochs, range.start).0;
            self.session.record_epochs(topic, partition.0, epochs.clone()).await?;
            self.state.epochs = epochs;
        }
        let to_failure = |error| batch::corruption_failure(&self.source.name(), &error);
        let readable = range.start.max(page.log_start)..range.end;
        // Keep markers below the source's log start, because the replacement of a lost marker may
        // have such an offset.
        let (mut markers, batches) = page.batches.into_iter().partition::<Vec<_>, _>(|batch| {
            batch.is_control() && (range.start..readable.start).contains(&span(batch).start)
        });
        markers.extend(batch::clip_to_range(batches, &readable).map_err(to_failure)?);
        let batches = markers;
        outcome.records = batches.iter().map(batch::record_count).sum();
        outcome.bytes = batch::total_bytes(&batches);
        let data = batches.iter().filter(|batch| !batch.is_control());
        outcome.timestamp = data.map(RecordBatch::max_timestamp).max();
        let mut unfinished = self.state.unfinished.clone();
        for batch in &batches {
            unfinished.follow(batch);
        }
        // Work on a clone, so that a failed append is retried with the same tombstones.
        let due = self.tombstones.iter().filter(|(offset, _)| *offset < range.end);
        let mut tombstones = due.map(|(_, tombstone)| tombstone.clone()).collect();
        let mut batches =
            batch::insert_tombstones(batches, &range, &mut tombstones).map_err(to_failure)?;
        if batches.last().is_none_or(|last| span(last).end < range.end) {
            batches.push(batch::hole_before(range.end));
        }
        let append = self.session.target().append(topic, partition, self.session.id(), &batches);
        tokio::join!(append, self.source.prefetch(range.end)).0?;
        self.state.end = range.end;
        self.tombstones.retain(|(offset, _)| *offset >= range.end);
        self.tombstones.extend(tombstones.into_iter().map(|tombstone| (0, tombstone)));
        self.state.unfinished = unfinished;
        Ok(())
    }
}

impl CopyStepOutcome {
    /// Pauses if the step had to wait for the source's compaction.
    pub(crate) async fn pause(&self) {
        if self.must_wait {
            sleep(COMPACTION_POLL_INTERVAL).await;
        }
    }
}

/// Returns the error for a reader that has waited longer than [`COMPACTION_WAIT_MAX`].
pub(crate) fn compaction_stuck(name: &str) -> Error {
    let message = format!(
        "timed out waiting for the compaction of {name}, so it cannot be read consistently"
    );
    Error::new(ErrorKind::Unavailable, message).hint("check the node log of the partition's leader")
}
