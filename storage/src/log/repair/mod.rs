//! Finds and fills the holes of a log, whether it is open or cannot be opened.

mod filling;
mod layout;
mod note;
mod running;
mod survey;
mod unopened;

pub(crate) use filling::Filling;
pub(crate) use unopened::UnopenedLog;

use super::LogCore;
use super::notes::{Note, store_note};
use super::summaries::forget_contents;
use crate::hole::{Damage, Outline};
use crate::{GroupId, Index, Position, State, StoredEntry};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use survey::Bounds;

/// A log in either state. The methods of [`crate::Store`] describe its operations.
pub(crate) enum AnyLog<'a> {
    Open(Arc<LogCore>),
    Unopened(UnopenedLog<'a>),
}

impl AnyLog<'_> {
    fn rows(&self) -> (&State, GroupId) {
        match self {
            Self::Open(core) => (&core.shared.state, core.group()),
            Self::Unopened(log) => (&log.shared.state, log.group),
        }
    }

    pub(crate) fn examine(&self) -> io::Result<Damage> {
        match self {
            Self::Open(core) => core.examine(),
            Self::Unopened(log) => log.examine(),
        }
    }

    pub(crate) fn outline(&self) -> io::Result<Outline> {
        match self {
            Self::Open(core) => Ok(core.outline()),
            Self::Unopened(log) => Ok(log.layout()?.outline()),
        }
    }

    pub(crate) fn read_intact(
        &self,
        entries: Range<Index>,
        bytes_max: usize,
    ) -> io::Result<Vec<StoredEntry>> {
        match self {
            Self::Open(core) => core.read_intact(entries, bytes_max),
            Self::Unopened(log) => log.read_intact(&entries, bytes_max),
        }
    }

    pub(crate) fn begin(&self, segment: Index) -> io::Result<Filling> {
        let (state, group) = self.rows();
        forget_contents(state, group)?;
        let missing = || io::Error::new(io::ErrorKind::NotFound, format!("no segment {segment}"));
        match self {
            Self::Open(core) => {
                Filling::begin(&core.shared.engine, core.survey(segment)?.ok_or_else(missing)?)
            }
            Self::Unopened(log) => log.begin(log.survey(segment)?.ok_or_else(missing)?),
        }
    }

    pub(crate) fn fill(&self, filling: &mut Filling, entry: StoredEntry) -> io::Result<()> {
        match self {
            Self::Open(core) => core.fill(filling, entry),
            Self::Unopened(_) => filling.add(entry),
        }
    }

    pub(crate) fn finish(&self, filling: Filling) -> io::Result<()> {
        match self {
            Self::Open(core) => core.finish(filling),
            Self::Unopened(log) => log.finish(filling),
        }
    }

    pub(crate) fn cut(&self, from: Index, floor: Position) -> io::Result<()> {
        let (state, group) = self.rows();
        store_note(state, group, Note::VoteFloor, Some(&floor))?;
        match self {
            Self::Open(core) => core.truncate_after(from.previous()),
            Self::Unopened(log) => log.cut(from),
        }
    }
}

fn changed(bounds: &Bounds) -> io::Error {
    io::Error::other(format!("segment {} changed during its repair", bounds.id.first))
}
