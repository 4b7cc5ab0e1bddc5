//! Compares the frames that are left in a segment with the entries that it must have.

use crate::engine::repair::{Condition, Found, Search};
use crate::engine::{Engine, SegmentId};
use crate::hole::{Hole, LostTail};
use crate::log::catalogue::{ActiveSegmentMeta, SealedSegmentMeta};
use crate::log::terms::Terms;
use crate::{GroupId, Header, Index, Marker, Offset, Position, Term};
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The evidence of where a segment ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum End {
    /// Its row in the catalogue.
    Sealed(SealedSegmentMeta),
    /// The first index of the next segment, and its base offset if that is known.
    Before(Index, Option<Offset>),
    /// The end of the log at a clean shutdown, and the terms of the segment if they were recorded.
    Closed(Marker, Terms),
    /// None. The entries below this index were durable, and later ones may be torn.
    Open(Index),
}

/// The entries that a segment must have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Bounds {
    pub(super) id: SegmentId,
    pub(super) base_offset: Offset,
    /// The term of the entry before the segment.
    pub(super) previous_term: Term,
    pub(super) end: End,
}

/// A frame without its payload.
#[derive(Debug, Clone, Copy)]
struct Seen {
    header: Header,
    condition: Condition,
    claim: Option<Index>,
}

/// The state of a segment.
#[derive(Debug, Clone)]
pub(super) struct Survey {
    pub(super) bounds: Bounds,
    pub(super) holes: Vec<Hole>,
    pub(super) tail: Option<LostTail>,
    /// The positions that are certain.
    pub(super) terms: Terms,
    /// The summary of the segment with stand-ins in its holes.
    pub(super) summary: ActiveSegmentMeta,
    /// Whether a rewrite would make entries readable.
    pub(super) has_reconstructed: bool,
}

impl Bounds {
    pub(super) fn of_sealed(group: GroupId, sealed: &SealedSegmentMeta) -> Self {
        Self {
            id: SegmentId { group, first: sealed.first },
            base_offset: sealed.base_offset,
            // This value is not needed, because a sealed segment's row has the term of every entry.
            previous_term: Term::ZERO,
            end: End::Sealed(sealed.clone()),
        }
    }

    /// Returns the index and the offset after the last entry, as far as they are known.
    pub(super) fn limit(&self) -> Option<(Index, Option<Offset>)> {
        match self.end {
            End::Sealed(SealedSegmentMeta { end, .. }) | End::Closed(end, _) => {
                Some((end.first_kept(), Some(end.next_offset)))
            }
            End::Before(index, offset) => Some((index, offset)),
            End::Open(_) => None,
        }
    }

    /// Returns the segment's frames from entry `from` on, or `None` if they may belong to the
    /// file's previous use. Unproven frames count only if they end exactly where the segment does.
    fn proven_frames(&self, engine: &Arc<dyn Engine>, from: Index) -> io::Result<Option<Search>> {
        let search = |from| Arc::clone(engine).search(self.id, from);
        let is_damaged = |found: &io::Result<Found>| {
            found.as_ref().is_ok_and(|found| found.condition == Condition::Damaged)
        };
        // Judge by the first undamaged frame, because the condition of a damaged frame does not
        // show whether it is also unproven.
        let first = search(self.id.first)?.find(|found| !is_damaged(found)).transpose()?;
        if first.is_some_and(|first| first.condition == Condition::Unproven) {
            let last = search(self.id.first)?.try_fold(None, |_, found| found.map(Some))?;
            if last.map(|it| (it.index().next(), Some(it.header.next_offset()))) != self.limit() {
                return Ok(None);
            }
        }
        search(from).map(Some)
    }

    /// Returns the segment's frames from entry `from` on.
    pub(super) fn search(&self, engine: &Arc<dyn Engine>, from: Index) -> io::Result<Search> {
        Ok(Box::new(self.proven_frames(engine, from)?.into_iter().flatten()))
    }

    /// Reads and verifies the whole segment.
    pub(super) fn survey(self, engine: &Arc<dyn Engine>) -> io::Result<Survey> {
        let frames = self.proven_frames(engine, self.id.first)?;
        let has_lost_end = frames.is_none() || engine.has_lost_end(self.id)?;
        let strip = |Found { header, condition, claim, .. }| Seen { header, condition, claim };
        let frames: io::Result<Vec<Seen>> =
            frames.into_iter().flatten().map(|found| found.map(strip)).collect();
        Survey::assess(self, &frames?, has_lost_end)
    }
}

impl Survey {
    /// Returns the index and the offset after the last entry or hole.
    pub(super) fn next(&self) -> (Index, Offset) {
        let start = (self.bounds.id.first, self.bounds.base_offset);
        self.summary.end.map_or(start, |end| (end.first_kept(), end.next_offset))
    }

    pub(super) fn last_term(&self) -> Term {
        self.summary.end.map_or(self.bounds.previous_term, |end| end.position.term)
    }

    fn assess(mut bounds: Bounds, frames: &[Seen], has_lost_end: bool) -> io::Result<Self> {
        // An earlier release appends to a log without withdrawing its recorded end.
        if let End::Closed(end, _) = bounds.end
            && frames.iter().any(|frame| frame.header.position.index > end.position.index)
        {
            bounds.end = End::Open(end.first_kept());
        }
        // The claims of the frames can prove that entries beyond the mark were durable.
        let claimed = frames.iter().filter_map(|frame| frame.claim).max().map(Index::next);
        let durable = match bounds.end {
            End::Open(durable) => Some(durable.max(claimed.unwrap_or_default())),
            End::Sealed(_) | End::Before(..) | End::Closed(..) => None,
        };
        let limit = bounds.limit();
        let mut survey = Self {
            summary: ActiveSegmentMeta::new(bounds.id.first, bounds.base_offset),
            terms: match &bounds.end {
                End::Sealed(sealed) => sealed.terms.clone(),
                End::Closed(_, terms) => terms.clone(),
                End::Before(..) | End::Open(_) => Terms::default(),
            },
            bounds,
            holes: Vec::new(),
            tail: None,
            has_reconstructed: false,
        };
        for frame in frames {
            let index = frame.header.position.index;
            let (next, _) = survey.next();
            let is_whole = index == next && frame.condition != Condition::Damaged;
            // A crash can tear entries that were never durable, so a defect there is not damage.
            let is_torn = !is_whole && !has_lost_end && durable.is_some_and(|it| next >= it);
            if is_torn || limit.is_some_and(|(end, _)| index >= end) {
                break;
            }
            survey.add(frame);
        }
        let (from, offset) = survey.next();
        if let End::Closed(end, _) = survey.bounds.end {
            survey.confirm(end.position);
        }
        match (limit, durable) {
            (Some((end, Some(end_offset))), _) if from < end => {
                survey.add_hole(from..end, offset..end_offset, None);
            }
            (Some((end, None)), _) if from < end => {
                let message = format!(
                    "entries from index {from} to {end} are gone, and so is their end offset"
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            (_, Some(durable)) if from < durable || has_lost_end => {
                // A lost end counts as at least one entry, even if none is known to be durable.
                survey.tail = Some(LostTail { from, offset, durable: durable.max(from.next()) });
            }
            _ => {}
        }
        Ok(survey)
    }

    fn add(&mut self, Seen { header, condition, .. }: &Seen) {
        let (next, offset) = self.next();
        let index = header.position.index;
        // A frame that contradicts the offsets before it counts as destroyed.
        if header.base_offset < offset || (index == next && header.base_offset > offset) {
            return;
        }
        // This step comes first, because a hole takes its terms from the confirmed positions.
        self.confirm(header.position);
        if index > next {
            self.add_hole(next..index, offset..header.base_offset, None);
        }
        if *condition == Condition::Damaged {
            self.add_hole(
                index..index.next(),
                header.base_offset..header.next_offset(),
                Some(*header),
            );
        } else {
            self.summary.push(header);
            self.has_reconstructed |= *condition != Condition::Intact;
        }
    }

    fn confirm(&mut self, position: Position) {
        if self.terms.as_slice().last().is_none_or(|(_, last)| *last < position.index) {
            self.terms.push(position);
        }
    }

    fn add_hole(&mut self, entries: Range<Index>, offsets: Range<Offset>, header: Option<Header>) {
        // The first entry of every log is the membership of term 0.
        let origin = [(Term::ZERO, Index::ZERO)];
        let is_guessed = header.is_none() && !matches!(self.bounds.end, End::Sealed(_));
        let known = origin.iter().filter(|_| is_guessed).chain(self.terms.as_slice());
        let mut starts = Vec::new();
        let mut next = entries.start;
        for (term, last) in known {
            if next <= *last && next < entries.end {
                starts.push(Position::new(*term, next));
                next = last.next();
            }
        }
        let term = starts.first().map_or(self.last_term(), |first| first.term);
        let later_terms = starts.into_iter().skip(1).collect();
        let hole =
            Hole { segment: self.bounds.id.first, entries, offsets, header, term, later_terms };
        for index in hole.entries.start.get()..hole.entries.end.get() {
            self.summary.push(&header.unwrap_or_else(|| hole.stand_in(Index::new(index)).header));
        }
        self.holes.push(hole);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EntryKind;

    /// Surveys entries of ten offsets each from index 1 on: `o` is intact, `x` has a damaged
    /// payload, `.` is destroyed, and `c` is intact and claims the entries before it.
    fn describe(frames: &str, end: End, has_lost_end: bool) -> String {
        let frame = |(index, symbol): (u64, char)| Seen {
            header: Header {
                position: Position::new(Term::new(1), Index::new(index)),
                kind: EntryKind::Data,
                base_offset: Offset::new(10 * index),
                record_count: 10,
                max_timestamp: 0,
                payload_len: 100,
            },
            condition: if symbol == 'x' { Condition::Damaged } else { Condition::Intact },
            claim: (symbol == 'c').then(|| Index::new(index - 1)),
        };
        let frames: Vec<Seen> =
            (1..).zip(frames.chars()).filter(|numbered| numbered.1 != '.').map(frame).collect();
        let id = SegmentId { group: GroupId::new(1), first: Index::new(1) };
        let bounds = Bounds { id, base_offset: Offset::new(10), previous_term: Term::ZERO, end };
        let Survey { holes, tail, .. } = Survey::assess(bounds, &frames, has_lost_end).unwrap();
        crate::hole::Damage { holes, tail }.to_string()
    }

    #[test]
    fn damage_is_told_from_a_torn_tail() {
        let open = |durable| End::Open(Index::new(durable));
        let position = Position::new(Term::new(1), Index::new(4));
        let closed =
            || End::Closed(Marker { position, next_offset: Offset::new(50) }, Terms::default());
        let followed = || End::Before(Index::new(5), Some(Offset::new(50)));
        for (frames, end, has_lost_end, expected) in [
            ("oooo", closed(), false, ""),
            ("ooox", closed(), false, "offsets 40 to 49 are damaged"),
            ("o", closed(), true, "offsets 20 to 49 are damaged"),
            ("ooooox", closed(), false, ""),
            (
                ".oxo",
                followed(),
                false,
                "offsets 10 to 19 are damaged, offsets 30 to 39 are damaged",
            ),
            ("ox", followed(), false, "offsets 20 to 49 are damaged"),
            ("ooox", open(0), false, ""),
            ("o.oo", open(0), false, ""),
            ("o.cx", open(0), false, "offsets 20 to 29 are damaged"),
            ("oo", open(3), false, ""),
            ("oo", open(4), false, "offsets from 30 on are damaged"),
            ("", open(0), true, "offsets from 10 on are damaged"),
        ] {
            assert_eq!(describe(frames, end.clone(), has_lost_end), expected, "{frames} {end:?}");
        }
    }
}
