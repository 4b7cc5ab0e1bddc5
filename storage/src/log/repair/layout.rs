//! Determines which segments a log that is not open must have, from its rows and its files.

use super::survey::{Bounds, End, Survey};
use crate::engine::{Engine, SegmentId};
use crate::hole::Outline;
use crate::log::catalogue::SegmentRow;
use crate::log::core::{durable_mark, load_purged, load_rows};
use crate::log::notes::{Note, load_note};
use crate::log::terms::Terms;
use crate::{GroupId, Index, Marker, Offset, State, Term};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Bound;
use std::sync::Arc;

/// The segments of a log, including the missing ones.
pub(super) struct Layout {
    pub(super) purged: Option<Marker>,
    /// In ascending order. Each has its survey unless it is sealed.
    pub(super) segments: Vec<(Bounds, Option<Survey>)>,
}

impl Layout {
    pub(super) fn load(
        engine: &Arc<dyn Engine>,
        state: &State,
        group: GroupId,
    ) -> io::Result<Self> {
        let purged = load_purged(state, group)?;
        let rows = load_rows(state, group)?;
        let durable = durable_mark(state, group)?.unwrap_or_default();
        let closed_at: Option<Marker> = load_note(state, group, Note::ClosedAt)?;
        let last_end = closed_at.filter(|end| end.first_kept() == durable);

        let mut firsts: BTreeSet<Index> =
            engine.segments(group)?.iter().map(|segment| segment.first).collect();
        let is_expected = |row: &SegmentRow| !matches!(row, SegmentRow::Leaving { .. });
        firsts.extend(rows.iter().filter(|(_, row)| is_expected(row)).map(|(first, _)| *first));

        let (mut first, mut base_offset) = start(purged, &firsts, &rows);
        let mut previous_term = purged.map_or(Term::ZERO, |purged| purged.position.term);
        let mut segments = Vec::new();
        while first < durable || firsts.range(first..).next().is_some() {
            if let Some(SegmentRow::Sealed(sealed)) = rows.get(&first) {
                segments.push((Bounds::of_sealed(group, sealed), None));
                (first, base_offset) = (sealed.end.first_kept(), sealed.end.next_offset);
                previous_term = sealed.end.position.term;
                continue;
            }
            let successor = firsts.range((Bound::Excluded(first), Bound::Unbounded)).next();
            let id = SegmentId { group, first };
            let end = match (successor, last_end) {
                (Some(&first), _) => {
                    End::Before(first, base_offset_of(engine, SegmentId { group, first }, &rows)?)
                }
                (None, Some(end)) => End::Closed(end, closed_terms(state, group, first, end)?),
                (None, None) => End::Open(durable.max(engine.last_sync(id)?.confirmed)),
            };
            let bounds = Bounds { id, base_offset, previous_term, end };
            let survey = bounds.survey(engine)?;
            (first, base_offset) = survey.next();
            previous_term = survey.last_term();
            segments.push((survey.bounds.clone(), Some(survey)));
            if successor.is_none() {
                break;
            }
        }
        Ok(Self { purged, segments })
    }

    pub(super) fn outline(&self) -> Outline {
        let mut terms = Terms::default();
        let mut tail = None;
        for (bounds, survey) in &self.segments {
            if let Some(survey) = survey {
                terms.extend(&survey.terms);
                tail = survey.tail;
            } else if let End::Sealed(sealed) = &bounds.end {
                terms.extend(&sealed.terms);
            }
        }
        terms.purge(self.purged.map_or(Index::ZERO, |purged| purged.first_kept()));
        Outline {
            purged: self.purged.map(|it| it.position),
            terms: terms.as_slice().to_vec(),
            tail,
        }
    }
}

/// Returns the first index and the base offset of the segment that has the first unpurged entry.
fn start(
    purged: Option<Marker>,
    firsts: &BTreeSet<Index>,
    rows: &BTreeMap<Index, SegmentRow>,
) -> (Index, Offset) {
    let Some(purged) = purged else { return (Index::ZERO, Offset::ZERO) };
    let kept = purged.first_kept();
    let earlier = firsts.range(..=kept).next_back().filter(|first| **first < kept);
    match earlier.and_then(|first| rows.get_key_value(first)) {
        Some((first, SegmentRow::Sealed(sealed))) if sealed.end.position.index >= kept => {
            (*first, sealed.base_offset)
        }
        Some((first, SegmentRow::Created { base_offset })) => (*first, *base_offset),
        Some(_) | None => (kept, purged.next_offset),
    }
}

/// Returns the recorded terms from `first` on of a log that was closed at `end`, if there are any.
fn closed_terms(state: &State, group: GroupId, first: Index, end: Marker) -> io::Result<Terms> {
    let last = (end.position.term, end.position.index);
    let recorded: Option<Terms> = load_note(state, group, Note::ClosedTerms)?;
    let mut terms =
        recorded.filter(|terms| terms.as_slice().last() == Some(&last)).unwrap_or_default();
    terms.purge(first);
    Ok(terms)
}

/// Returns a segment's base offset. A crash may have lost its row.
fn base_offset_of(
    engine: &Arc<dyn Engine>,
    id: SegmentId,
    rows: &BTreeMap<Index, SegmentRow>,
) -> io::Result<Option<Offset>> {
    match rows.get(&id.first) {
        Some(SegmentRow::Sealed(sealed)) => Ok(Some(sealed.base_offset)),
        Some(SegmentRow::Created { base_offset }) => Ok(Some(*base_offset)),
        Some(SegmentRow::Leaving { .. }) | None => {
            let found = Arc::clone(engine).search(id, id.first)?.next().transpose()?;
            Ok(found.filter(|it| it.index() == id.first).map(|it| it.header.base_offset))
        }
    }
}
