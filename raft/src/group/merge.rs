//! Turns the proposals of a round into log entries, and merges consecutive small batches.
//!
//! As one batch they share a frame on each disk and a batch header. This is the batching of a Kafka
//! producer, done on the leader for callers that send records one at a time.

use super::inbox::{Admitted, Content};
use bytes::Bytes;
use protocol::batch::{BatchBuilder, Compression, RecordBatch};
use std::ops::Range;
use storage::{EntryKind, Offset, planted};

/// The largest merged batch: the default `batch.size` of Kafka's producers.
const MERGED_BYTES_MAX: usize = 16 << 10;
/// A batch counts as small if this many batches of its size fit into a merged batch.
const BATCHES_MIN: usize = 4;

/// One entry of a round.
pub(super) struct RoundEntry {
    pub(super) kind: EntryKind,
    pub(super) payload: Bytes,
    /// The proposals that the entry contains.
    proposals: Range<usize>,
}

impl RoundEntry {
    /// Returns the entry's proposals among those of its round.
    pub(super) fn proposals<'a>(&self, round: &'a [Admitted]) -> &'a [Admitted] {
        round.get(self.proposals.clone()).expect("the entry was made from these proposals")
    }

    /// Returns each proposal with its first offset, if the entry starts at `base_offset`.
    pub(super) fn offsets<'a>(
        &self,
        round: &'a [Admitted],
        base_offset: Offset,
    ) -> impl Iterator<Item = (&'a Admitted, Offset)> {
        self.proposals(round).iter().scan(base_offset, |next, proposal| {
            let first = *next;
            if let Content::Batch(batch, _) = &proposal.content
                && !planted!(MergedOffsets)
            {
                *next = first.plus(batch.record_count().into());
            }
            Some((proposal, first))
        })
    }
}

/// Returns the entries for `proposals`, in order.
pub(super) fn entries(proposals: &[Admitted]) -> Vec<RoundEntry> {
    let mut entries = Vec::with_capacity(proposals.len());
    let mut start = 0;
    while let Some(rest @ [first, ..]) = proposals.get(start..) {
        let (count, payload) =
            merge_leading(rest).unwrap_or_else(|| (1, first.content.payload().clone()));
        entries.push(RoundEntry {
            kind: first.content.kind(),
            payload,
            proposals: start..start + count,
        });
        start += count;
    }
    entries
}

/// Merges as many leading proposals as possible, if at least two. Returns their number and the
/// merged batch.
fn merge_leading(proposals: &[Admitted]) -> Option<(usize, Bytes)> {
    let small = proposals.iter().map_while(small_batch);
    small.clone().nth(1)?;
    let mut merged = BatchBuilder::default();
    let mut count = 0;
    let mut bytes_max = MERGED_BYTES_MAX;
    for (batch, allowed) in small {
        bytes_max = bytes_max.min(allowed);
        if count > 0 && merged.len_bytes() + BatchBuilder::merged_bytes_max(batch) > bytes_max {
            break;
        }
        merged.merge(batch);
        count += 1;
    }
    (count > 1).then(|| (count, merged.finish(Compression::None).into_bytes()))
}

/// Returns the batch of a proposal and its size limit, if it is worth merging.
fn small_batch(proposal: &Admitted) -> Option<(&RecordBatch, usize)> {
    let Content::Batch(batch, allowed @ 1..) = &proposal.content else { return None };
    let bytes_max = MERGED_BYTES_MAX.min(*allowed);
    let is_small =
        batch.is_mergeable() && BatchBuilder::merged_bytes_max(batch) <= bytes_max / BATCHES_MIN;
    is_small.then_some((batch, bytes_max))
}
