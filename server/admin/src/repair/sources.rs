//! Decides which entries of another replica may heal this one. [`raft::Standing`] has the other
//! permissions of a flawed replica.
//!
//! | the other replica | is a source |
//! |---|---|
//! | is stopped or damaged | of its intact entries |
//! | is outvoted | outside the difference |
//! | has diverged | of the common history |
//! | otherwise | yes |

use raft::{Difference, Differences, Member, Subject};
use std::ops::Range;
use storage::damage::{Hole, Outline};
use storage::{Header, Index, Position, StoredEntry, Term, pack};

/// Returns the index below which two logs have the same entries. All entries of a term come from
/// one leader's log, so both agree with that log up to their last entry of the term (Raft, section
/// 5.3).
pub(super) fn common_end(own: &Outline, other: &Outline) -> Index {
    let shared_end = |(term, last): &(Term, Index)| {
        let (_, other_last) = other.terms.iter().find(|(other_term, _)| other_term == term)?;
        Some(last.min(other_last).next())
    };
    own.terms.iter().rev().find_map(shared_end).unwrap_or(Index::ZERO)
}

/// Returns whether the entry that `other` has at `position` is the one that `own` had there. Raft
/// never notices a repair with such entries, which therefore needs neither a leader nor a quorum.
pub(super) fn is_same_entry(own: &Outline, other: &Outline, position: Position) -> bool {
    // Check the term against the outline, because the other log may have been truncated since the
    // outline was taken.
    let term = other.terms.iter().find(|(_, last)| *last >= position.index).map(|(term, _)| *term);
    position.index < common_end(own, other) && term == Some(position.term)
}

/// Returns whether a copied entry keeps the log's end offset, given the hole `end` at the end of
/// the log. A replica with a longer log spreads the offsets of a discard over more stand-ins, so
/// copying only some of them could change the end offset.
pub(super) fn fits_end(end: &Hole, header: &Header) -> bool {
    let is_last = header.position.index.next() == end.entries.end;
    header.next_offset() == end.offsets.end || (!is_last && header.next_offset() < end.offsets.end)
}

/// Returns the offsets of the records in an entry. A pack has records, although it takes no
/// offsets.
pub(super) fn record_offsets(StoredEntry { header, payload }: &StoredEntry) -> Range<u64> {
    if !pack::is_pack(header.kind, payload) {
        return header.base_offset.get()..header.next_offset().get();
    }
    // Assume that a pack covers every offset before its end, because compaction drops its first
    // batches.
    let last = pack::decode(payload).ok().and_then(|mut batches| batches.pop());
    0..last.map_or(u64::MAX, |batch| batch.next_offset().cast_unsigned())
}

/// Returns whether `receiver` may take the records at `offsets` from `source`. A copy must neither
/// strengthen a side that is outvoted or condemned, nor decide a tie between the two.
pub(super) fn is_source(
    Differences { found, condemned, .. }: &Differences,
    (source, receiver): (Member, Member),
    offsets: &Range<u64>,
) -> bool {
    // Match later incarnations too, because the caller's metadata may predate the replica that was
    // compared.
    let is_same = |listed: &Member, member: Member| {
        listed.node == member.node && listed.incarnation >= member.incarnation
    };
    let forbids = |Difference { subject, sides }: &Difference| {
        let side_of =
            |member| sides.iter().find(|side| side.members.iter().any(|it| is_same(it, member)));
        // Only a difference in records forbids a copy. The entries of a replica with a wrong state
        // are compared separately.
        let (Subject::Records(differing), Some(side)) = (subject, side_of(source)) else {
            return false;
        };
        if differing.start.max(offsets.start) >= differing.end.min(offsets.end) {
            false
        } else if !condemned.is_empty() {
            condemned.iter().any(|listed| is_same(listed, source))
        } else if sides.iter().any(|side| side.is_outvoted) {
            side.is_outvoted
        } else {
            side_of(receiver).is_some_and(|own| own != side)
        }
    };
    !found.iter().any(forbids)
}
