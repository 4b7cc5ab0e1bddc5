//! The list of a partition's objects, which is replicated in the partition's own log. It requires
//! feature level 5, and level 6 for [pages](super::pages) and [`TierChange::Skip`].
//!
//! Invariants:
//!
//! - `start <= evicted <= end`, and each offset from `start` to `end` is in a listed object or was
//!   discarded. So no record is evicted before an object has it.
//! - Objects are in order and do not overlap. Neither `start` nor `evicted` decreases until tiering
//!   ends.
//! - Every command names the revision on which it was decided, applies only to that one, and raises
//!   it. So an object of an earlier revision that is not listed can never be listed again,
//!   whichever leader has uploaded it.
//! - An inactive tier has no objects.
//! - Once `uploads_below` is set, every entry that was ever listed has a lower revision.
//!
//! No command depends on what a replica has on its disk, because that differs between replicas. The
//! leader ensures that `start` is at most the log start offset, and that objects end at or below
//! the last stable offset.
//!
//! [`EPOCHS_MAX`] decides how a command is applied, so **a change needs a new feature level**. Only
//! the leader enforces [`OBJECTS_MAX`] and [`DISCARDS_MAX`].

use super::summary::Summary;
use crate::invariants::{CheckResult, Violation, ensure};
use protocol::api::{EpochStart, RECOVERY_EPOCH_STEP};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::Range;
use storage::planted;

/// The maximum number of objects and pages in the list of a partition. Every checkpoint has all of
/// them, in about 60 bytes each.
pub const OBJECTS_MAX: usize = 16_384;
/// The maximum number of separate ranges that an operator has discarded.
pub const DISCARDS_MAX: usize = 1000;
/// The number of leader epochs that are remembered. Older ones are dropped.
const EPOCHS_MAX: usize = 1000;
/// The highest revision to which a tier can skip, which leaves room for all later commands.
const SKIPPED_REVISION_MAX: u64 = 1 << 62;
const OBJECT_EXTENSION: &str = "log";
const PAGE_EXTENSION: &str = "list";

/// The tier of a partition. This is also its checkpoint format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tier {
    /// The number of commands that were applied.
    pub revision: u64,
    /// The directory of the objects. It outlasts the end of tiering, so that they can be deleted.
    pub directory: String,
    pub is_active: bool,
    /// The offset below which records are no longer needed.
    pub start: u64,
    /// The offset below which replicas need not keep records.
    pub evicted: u64,
    /// The offset at which the next object begins.
    pub end: u64,
    /// The objects, and the pages that stand for runs of them.
    pub objects: Vec<Object>,
    /// The offsets that an operator has given up, in order.
    pub discarded: Vec<Range<u64>>,
    /// The leader epochs of the uploaded records, oldest first.
    pub epochs: Vec<EpochStart>,
    /// The revision after the last upload, or 0 before the first [`TierChange::Skip`].
    #[serde(skip)]
    pub uploads_below: u64,
}

/// The fields that feature level 6 adds to a [`Tier`]. They are encoded after it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TierExtension {
    uploads_below: u64,
    /// The pages, by their position in the list.
    pages: Vec<(usize, PageSize)>,
}

/// The fields of an object's name. Two objects with the same name have the same contents, so an
/// upload that is repeated after a lost response leaves no second copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectName {
    pub first: u64,
    pub next: u64,
    /// The only revision of the tier to which the object can be added.
    pub revision: u64,
    /// The term of the leader that uploaded it.
    pub term: u64,
    /// The checksum of its index, which has the checksums of all its blocks.
    pub crc: u32,
}

/// A listed object, or a page with the totals of its objects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Object {
    pub name: ObjectName,
    /// The size of the batches, which the index follows.
    pub batch_bytes: u64,
    pub index_bytes: u64,
    pub(crate) summary: Summary,
    /// When its newest record was appended.
    pub appended_ms: Option<i64>,
    #[serde(skip)]
    pub page: Option<PageSize>,
}

/// The size of a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageSize {
    pub objects: u64,
    /// The size of its encoding, whose checksum is in its name.
    pub bytes: u64,
}

/// A command in a partition's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TierCommand {
    pub revision: u64,
    pub change: TierChange,
}

/// Add new variants at the end, because logs store the variant index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum TierChange {
    /// Starts tiering at the log start offset. Only the first such command sets the directory.
    Begin { directory: String, start: u64 },
    /// Lists the object that begins at `end`, with the leader epochs of its records.
    Add { object: Object, epochs: Vec<EpochStart> },
    /// Lets replicas delete their records below an offset.
    Evict { below: u64 },
    /// Drops the objects below an offset that a trim has passed.
    Forget { below: u64 },
    /// Drops the objects that end after an offset, so that they are uploaded again from there. None
    /// of their records may be evicted, unless they are forgotten or discarded.
    Retract { from: u64 },
    /// Gives up offsets whose only copy is lost.
    Discard { offsets: Range<u64> },
    /// Ends tiering, once all evicted records are forgotten.
    End,
    /// Raises the revision to at least `to`, past those that another history of the partition has
    /// used in the location.
    Skip { to: u64 },
    /// Replaces a run of objects by the page that lists them.
    Page { page: Object, size: PageSize },
    /// Replaces a page by its objects.
    Unpage { objects: Vec<Object> },
}

/// Where the tier has an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Piece {
    /// An object, or the page that lists it.
    Object(Object),
    /// The offsets up to `end` have no records any more.
    Discarded {
        end: u64,
    },
    Unlisted,
}

impl Tier {
    /// Applies a command, and returns whether it had an effect.
    pub(crate) fn apply(&mut self, command: TierCommand) -> bool {
        if command.revision != self.revision || !self.allows(&command.change) {
            return false;
        }
        self.revision += 1;
        match command.change {
            TierChange::Begin { directory, start } => {
                if self.directory.is_empty() {
                    self.directory = directory;
                }
                self.is_active = true;
                self.forget(start);
            }
            TierChange::Add { object, epochs } => self.add(object, epochs),
            TierChange::Evict { below } => self.evicted = self.evicted.max(below),
            TierChange::Forget { below } => self.forget(below),
            TierChange::Retract { from } => {
                self.objects.retain(|object| object.name.next <= from);
                self.end = from;
            }
            TierChange::Discard { offsets } => self.discard(offsets),
            TierChange::End => {
                let directory = std::mem::take(&mut self.directory);
                let Self { revision, uploads_below, .. } = *self;
                *self = Self { revision, directory, uploads_below, ..Self::default() };
            }
            TierChange::Skip { to } => {
                self.revision = self.revision.max(to);
                self.uploads_below = self.revision;
            }
            TierChange::Page { page, size } => {
                self.replace(&page.offsets(), vec![Object { page: Some(size), ..page }]);
                self.uploads_below = self.revision;
            }
            TierChange::Unpage { objects } => self.unpage(objects),
        }
        true
    }

    fn allows(&self, change: &TierChange) -> bool {
        match change {
            TierChange::Begin { .. } => !self.is_active,
            TierChange::Skip { to } => *to <= SKIPPED_REVISION_MAX,
            _ if !self.is_active => false,
            TierChange::Add { object: Object { name, .. }, .. } => {
                name.revision == self.revision && name.first == self.end && name.next > name.first
            }
            TierChange::Evict { .. } if planted!(EvictWithoutAdd) => true,
            TierChange::Evict { below } => *below <= self.end,
            TierChange::Forget { .. } => true,
            TierChange::Retract { from } => {
                let Piece::Object(object) = self.piece_at(*from) else { return false };
                *from >= self.evicted && *from == self.needed_from(&object)
            }
            TierChange::Discard { offsets } => !offsets.is_empty() && offsets.start <= self.end,
            TierChange::End => self.start >= self.evicted,
            TierChange::Page { page, .. } => self.can_page(page),
            TierChange::Unpage { objects } => self.can_unpage(objects),
        }
    }

    fn add(&mut self, object: Object, epochs: Vec<EpochStart>) {
        self.end = object.name.next;
        self.objects.push(object);
        self.epochs = self.epochs_with(epochs);
        if self.uploads_below > 0 {
            self.uploads_below = self.revision;
        }
    }

    pub(crate) fn extension(&self) -> TierExtension {
        let pages =
            self.objects.iter().enumerate().filter_map(|(at, object)| Some((at, object.page?)));
        TierExtension { uploads_below: self.uploads_below, pages: pages.collect() }
    }

    pub(crate) fn set_extension(&mut self, extension: TierExtension) {
        self.uploads_below = extension.uploads_below;
        for (at, size) in extension.pages {
            if let Some(page) = self.objects.get_mut(at) {
                page.page = Some(size);
            }
        }
    }

    /// Returns the tier's epochs, followed by those of `later` that it does not have.
    pub(crate) fn epochs_with(&self, later: Vec<EpochStart>) -> Vec<EpochStart> {
        let last = self.epochs.last().map(|last| last.epoch);
        let mut epochs = self.epochs.clone();
        epochs.extend(later.into_iter().filter(|it| Some(it.epoch) > last));
        epochs.split_off(epochs.len().saturating_sub(EPOCHS_MAX))
    }

    fn forget(&mut self, below: u64) {
        if below > self.end {
            // The epochs of records that were never uploaded are unknown.
            self.epochs.clear();
        }
        self.start = self.start.max(below);
        self.evicted = self.evicted.max(below);
        self.end = self.end.max(below);
        self.objects.retain(|object| object.name.next > below);
        self.discarded.retain(|offsets| offsets.end > below);
        let begun = self.epochs.partition_point(|it| it.start_offset <= below);
        self.epochs.drain(..begun.saturating_sub(1));
    }

    fn discard(&mut self, mut offsets: Range<u64>) {
        self.end = self.end.max(offsets.end);
        self.evicted = self.evicted.max(offsets.end);
        let touches =
            |other: &mut Range<u64>| other.start <= offsets.end && offsets.start <= other.end;
        let touching: Vec<_> = self.discarded.extract_if(.., touches).collect();
        for other in touching {
            offsets = offsets.start.min(other.start)..offsets.end.max(other.end);
        }
        self.objects.retain(|it| it.name.first < offsets.start || it.name.next > offsets.end);
        self.discarded.push(offsets);
        self.discarded.sort_by_key(|offsets| offsets.start);
    }

    pub(crate) fn piece_at(&self, offset: u64) -> Piece {
        if let Some(discarded) = self.discarded.iter().find(|it| it.contains(&offset)) {
            return Piece::Discarded { end: discarded.end };
        }
        let object = self.objects_from(offset).first().filter(|object| object.name.first <= offset);
        object.copied().map_or(Piece::Unlisted, Piece::Object)
    }

    /// Returns the first offset of an object that is neither forgotten nor discarded.
    pub fn needed_from(&self, object: &Object) -> u64 {
        let first = object.name.first.max(self.start);
        self.discarded.iter().find(|it| it.contains(&first)).map_or(first, |it| it.end)
    }

    /// Returns whether an object has offsets that are neither forgotten nor discarded.
    pub fn needs(&self, object: &Object) -> bool {
        self.needed_from(object) < object.name.next
    }

    /// Returns the objects and pages that end after an offset.
    pub fn objects_from(&self, offset: u64) -> &[Object] {
        self.objects.split_at(self.objects.partition_point(|it| it.name.next <= offset)).1
    }

    /// Returns whether no offset of a range was discarded.
    pub(crate) fn is_intact(&self, offsets: &Range<u64>) -> bool {
        self.discarded.iter().all(|it| it.end <= offsets.start || offsets.end <= it.start)
    }

    pub fn path_of(&self, object: &Object) -> String {
        let extension = if object.page.is_some() { PAGE_EXTENSION } else { OBJECT_EXTENSION };
        format!("{}/{}.{extension}", self.directory, object.name)
    }

    /// Returns whether an object in the tier's directory will never be read. `paged` has the
    /// objects of the page at its first offset, if there is one, and `term` is that of the leader.
    pub fn is_garbage(&self, name: &ObjectName, paged: &[Object], term: u64) -> bool {
        let listed = self.objects_from(name.first).first();
        let in_page = paged.get(paged.partition_point(|it| it.name.next <= name.first));
        if listed
            .into_iter()
            .chain(in_page)
            .any(|object| object.name == *name && self.needs(object))
        {
            return false;
        }
        if planted!(SweepStateFirst) {
            return true;
        }
        // A recovery may have lost the command that listed the object, and it may be the only copy
        // of its records.
        let predates_recovery = term.saturating_sub(name.term) >= RECOVERY_EPOCH_STEP;
        name.revision < self.revision && (!predates_recovery || name.next <= self.start)
    }

    pub(crate) fn check_invariants(&self) -> CheckResult {
        let Self { start, evicted, end, .. } = *self;
        if planted!(EvictWithoutAdd) {
            // Skip the invariants, because the fault tests must find this bug through readers.
            return Ok(());
        }
        ensure!(
            start <= evicted && evicted <= end,
            "{evicted} is evicted, outside {start}..={end}"
        );
        ensure!(self.is_active || self.objects.is_empty(), "an inactive tier has objects");
        let is_ordered = self.objects.is_sorted_by(|a, b| a.name.next <= b.name.first);
        ensure!(is_ordered, "objects overlap");
        let is_old = |object: &Object| object.name.revision < self.revision;
        ensure!(self.objects.iter().all(is_old), "an object has a future revision");
        let is_counted = |it: &Object| it.name.revision < self.uploads_below;
        let is_tracked = self.uploads_below == 0 || self.objects.iter().all(is_counted);
        ensure!(is_tracked, "an entry is newer than revision {}", self.uploads_below);
        let mut offset = start;
        while offset < end {
            offset = match self.piece_at(offset) {
                Piece::Object(object) => object.name.next,
                Piece::Discarded { end } => end,
                Piece::Unlisted => {
                    return Err(Violation::new(format!("no object has offset {offset}")));
                }
            };
        }
        ensure!(offset == end, "the objects end at {offset} instead of {end}");
        Ok(())
    }
}

impl Object {
    pub fn offsets(&self) -> Range<u64> {
        self.name.first..self.name.next
    }

    /// Returns the size of the object in the bucket, or that of the objects of a page.
    pub fn bytes(&self) -> u64 {
        self.batch_bytes + self.index_bytes
    }
}

impl ObjectName {
    /// Parses the last part of a path. Returns `None` for a file that Ottla has not written.
    pub fn parse(path: &str) -> Option<Self> {
        let file = path.rsplit('/').next()?;
        let mut parts = file.split('.');
        let name = Self {
            first: parts.next()?.parse().ok()?,
            next: parts.next()?.parse().ok()?,
            revision: parts.next()?.parse().ok()?,
            term: parts.next()?.parse().ok()?,
            crc: u32::from_str_radix(parts.next()?, 16).ok()?,
        };
        let extension = file.strip_prefix(&name.to_string())?.strip_prefix('.')?;
        [OBJECT_EXTENSION, PAGE_EXTENSION].contains(&extension).then_some(name)
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, next, revision, term, crc } = self;
        write!(f, "{first:020}.{next:020}.{revision}.{term}.{crc:08x}")
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use proptest::prelude::*;

    pub(in crate::tier) fn change(tier: &mut Tier, change: TierChange) -> bool {
        tier.apply(TierCommand { revision: tier.revision, change })
    }

    pub(in crate::tier) fn next_object(tier: &Tier, next: u64) -> Object {
        let name = ObjectName { first: tier.end, next, revision: tier.revision, term: 1, crc: 7 };
        Object { name, batch_bytes: 100, appended_ms: Some(0), ..Object::default() }
    }

    /// Returns a tier whose objects have 100 bytes each, and end at these offsets.
    pub(in crate::tier) fn tier_with(ends: impl IntoIterator<Item = u64>) -> Tier {
        let mut tier = Tier::default();
        assert!(change(&mut tier, TierChange::Begin { directory: "d".into(), start: 0 }));
        for next in ends {
            let object = next_object(&tier, next);
            let epochs = vec![EpochStart { epoch: next, start_offset: tier.end }];
            assert!(change(&mut tier, TierChange::Add { object, epochs }));
        }
        tier
    }

    #[test]
    fn evicted_records_stay_listed_until_they_are_forgotten() {
        let mut tier = tier_with([10, 20]);
        assert!(!change(&mut tier, TierChange::Evict { below: 21 }));
        assert!(change(&mut tier, TierChange::Evict { below: 10 }));
        assert!(!change(&mut tier, TierChange::Retract { from: 0 }));
        assert!(!change(&mut tier, TierChange::End));
        assert!(change(&mut tier, TierChange::Retract { from: 10 }));
        assert!(change(&mut tier, TierChange::Forget { below: 10 }));
        assert!(change(&mut tier, TierChange::End));
    }

    #[test]
    fn an_object_is_garbage_only_once_it_can_no_longer_be_added() {
        let mut tier = tier_with([10]);
        let object = next_object(&tier, 20);
        let late = TierCommand {
            revision: tier.revision,
            change: TierChange::Add { object, epochs: Vec::new() },
        };
        assert!(!tier.is_garbage(&object.name, &[], 2));
        assert!(change(&mut tier, TierChange::Evict { below: 10 }));
        assert!(tier.is_garbage(&object.name, &[], 2) && !tier.apply(late));
        assert!(!tier.is_garbage(&tier.objects[0].name, &[], 2));

        let recovered = 2 * RECOVERY_EPOCH_STEP;
        for (below, is_garbage) in [(19, false), (20, true)] {
            assert!(change(&mut tier, TierChange::Forget { below }));
            assert_eq!(tier.is_garbage(&object.name, &[], recovered), is_garbage);
        }
    }

    #[test]
    fn the_last_1000_epochs_are_kept() {
        let tier = tier_with(1..=1001);
        assert_eq!((tier.epochs.len(), tier.epochs[0].epoch), (1000, 2));
    }

    #[test]
    fn only_exact_names_are_parsed() {
        let tier = tier_with([10]);
        let path = tier.path_of(&tier.objects[0]);
        assert_eq!(path, "d/00000000000000000000.00000000000000000010.1.1.00000007.log");
        assert_eq!(ObjectName::parse(&path), Some(tier.objects[0].name));
        assert_eq!(ObjectName::parse(&format!("{path}.saved")), None);
    }

    proptest! {
        #[test]
        fn no_sequence_of_commands_breaks_the_invariants(steps in prop::collection::vec((0..13, 0..40_u64, 0..6_u64), 0..80)) {
            let mut tier = Tier::default();
            let mut paged = Vec::new();
            for (kind, offset, length) in steps {
                let next = match kind {
                    0 => TierChange::Begin { directory: "d".into(), start: length },
                    1 => TierChange::Evict { below: offset },
                    2 => TierChange::Forget { below: offset / 2 },
                    3 => TierChange::Retract { from: offset },
                    4 => TierChange::Discard { offsets: offset..offset + length },
                    5 => TierChange::End,
                    6 => TierChange::Skip { to: offset },
                    7 => {
                        paged = tier.objects_from(offset).iter().take(3).copied().collect();
                        tier.build_page(&paged, 1).1
                    }
                    8 => TierChange::Unpage { objects: paged.clone() },
                    _ => TierChange::Add { object: next_object(&tier, tier.end + length), epochs: Vec::new() },
                };
                change(&mut tier, next);
                prop_assert_eq!(tier.check_invariants(), Ok(()));
            }
        }
    }
}
