//! The log of one partition, merged from the observations of all clients. It is the version order
//! of all records that must exist.
//!
//! Each offset has a slot. The first value observed in a slot is stored in a page of 64 slots.
//! Conflicting values are rare and are stored separately.
//!
//! A value is *present* at an offset if a poll with any outcome returned it there, or if a send
//! that must have committed reported that offset. A slot with such a value is *occupied*. Gaps
//! between offsets are legal, so the occupied slots are also numbered consecutively by *rank*.

use std::collections::{BTreeMap, HashMap};

use super::OpId;
use crate::history::Outcome;

/// The number of slots per page, chosen so that a bitmap of them fits in a `u64`.
const PAGE_SLOTS: u64 = 64;

/// The evidence that a value is at an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    /// A poll that did not complete with `ok` returned it.
    Polled,
    /// An `ok` poll returned it. The field is the poll's completion event.
    Read(u32),
    /// An acknowledged send reported the offset.
    Acked,
    /// A send that ended with `info` but must have committed reported the offset.
    Inferred,
    /// A replica's disk contains it. This does not affect the order that clients observed.
    OnDisk,
}

struct Page {
    number: u64,
    /// The rank of the page's first occupied slot.
    rank: u64,
    /// Slots with a first value.
    filled: u64,
    /// Slots whose first value a poll returned.
    polled: u64,
    /// Slots whose first value an `ok` poll returned.
    read: u64,
    /// Slots whose offset a send reported for their first value.
    sent: u64,
    /// Slots in which only a value other than the first is present.
    other: u64,
    crc_known: u64,
    values: [u64; 64],
    crcs: [u32; 64],
    /// For each slot, the completion event of the first `ok` poll that returned its first value.
    first_read: [u32; 64],
}

/// A value that conflicts with the first value of its slot.
#[derive(Clone, Copy)]
struct ConflictingValue {
    value: u64,
    /// The strongest evidence for the value, or `None` if it was found only on a disk.
    evidence: Option<ConflictEvidence>,
    /// The completion event of the first `ok` poll that returned the value.
    read: Option<u32>,
}

/// The evidence for a conflicting value. A poll (`Polled`) outranks a send's response (`Reported`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ConflictEvidence {
    Reported,
    Polled,
}

/// The known facts about one value.
#[derive(Clone, Copy, Debug, Default)]
pub struct ValueInfo {
    /// The operation that sent the value. If there were several, this is the last to complete.
    pub writer: Option<OpId>,
    /// Whether an operation that ended `ok` read it.
    pub read_ok: bool,
    /// The offset of the value. For a duplicate, this is the lowest of its offsets.
    pub at: Option<u64>,
    outcomes: u8,
}

/// A value that appears at several offsets.
#[derive(Clone, Debug)]
pub struct Duplicate {
    /// The value that is in the log more than once.
    pub value: u64,
    /// The offsets that have the value, ascending.
    pub offsets: Vec<u64>,
}

/// An occupied offset of a log.
#[derive(Clone, Copy, Debug)]
pub struct Slot {
    /// The offset of the record.
    pub offset: u64,
    /// The position of the record among the occupied slots of the log.
    pub rank: u64,
    /// The value at this offset. If there are several, this is the first one observed.
    pub value: u64,
    /// Whether any poll returned that value at this offset.
    pub polled: bool,
}

/// The result of comparing a new observation with the log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ObservationResult {
    /// The observation matches the slot's first value.
    Matches,
    /// The observation matches the slot's first value, but has a different CRC.
    CrcMismatch,
    /// The observation has a different value.
    Conflicts,
}

impl ObservationResult {
    pub(super) fn is_same_value(self) -> bool {
        self != ObservationResult::Conflicts
    }

    pub(super) fn is_crc_mismatch(self) -> bool {
        self == ObservationResult::CrcMismatch
    }
}

/// The log of one key.
#[derive(Default)]
pub struct Log {
    pages: Vec<Page>,
    page_index: BTreeMap<u64, usize>,
    hint: usize,
    conflicting: BTreeMap<u64, Vec<ConflictingValue>>,
    value_info: HashMap<u64, ValueInfo>,
    duplicates: BTreeMap<u64, Duplicate>,
    suspects: Vec<u64>,
    occupied: u64,
}

impl Page {
    fn new(number: u64) -> Page {
        Page {
            number,
            rank: 0,
            filled: 0,
            polled: 0,
            read: 0,
            sent: 0,
            other: 0,
            crc_known: 0,
            values: [0; 64],
            crcs: [0; 64],
            first_read: [0; 64],
        }
    }

    fn occupied(&self) -> u64 {
        self.polled | self.sent | self.other
    }
}

/// Returns the index and the bit mask of an offset within its page.
fn slot_of(offset: u64) -> (usize, u64) {
    let slot = offset % PAGE_SLOTS;
    (usize::try_from(slot).expect("below 64"), 1 << slot)
}

fn bit_of(outcome: Outcome) -> u8 {
    match outcome {
        Outcome::Ok => 1,
        Outcome::Info => 2,
        Outcome::Fail => 4,
    }
}

impl ValueInfo {
    /// Returns whether every attempt to write the value ended with `fail`, so that it must never be
    /// read.
    pub fn aborted(&self) -> bool {
        self.outcomes == bit_of(Outcome::Fail)
    }

    /// Returns whether any attempt to write the value was acknowledged.
    pub fn acked(&self) -> bool {
        self.outcomes & bit_of(Outcome::Ok) != 0
    }
}

impl Log {
    fn page_mut(&mut self, offset: u64) -> &mut Page {
        let number = offset / PAGE_SLOTS;
        if self.pages.get(self.hint).is_none_or(|page| page.number != number) {
            self.hint = if let Some(index) = self.page_index.get(&number) {
                *index
            } else {
                self.pages.push(Page::new(number));
                self.page_index.insert(number, self.pages.len() - 1);
                self.pages.len() - 1
            };
        }
        self.pages.get_mut(self.hint).expect("the hint was just set to a page")
    }

    /// Records that `value` was observed at `offset`.
    pub(super) fn observe(
        &mut self,
        offset: u64,
        value: u64,
        crc: Option<u32>,
        evidence: Evidence,
    ) -> ObservationResult {
        let (slot, bit) = slot_of(offset);
        let page = self.page_mut(offset);
        if page.filled & bit == 0 {
            page.filled |= bit;
            *page.values.get_mut(slot).expect("below 64") = value;
        } else if page.values.get(slot) != Some(&value) {
            self.observe_conflict(offset, value, evidence);
            return ObservationResult::Conflicts;
        }
        match evidence {
            Evidence::Polled => page.polled |= bit,
            Evidence::Read(event) => {
                page.polled |= bit;
                if page.read & bit == 0 {
                    page.read |= bit;
                    *page.first_read.get_mut(slot).expect("below 64") = event;
                }
            }
            Evidence::Acked | Evidence::Inferred => page.sent |= bit,
            Evidence::OnDisk => {}
        }
        let Some(crc) = crc else { return ObservationResult::Matches };
        let known = page.crcs.get_mut(slot).expect("below 64");
        if page.crc_known & bit == 0 {
            page.crc_known |= bit;
            *known = crc;
        }
        if *known == crc { ObservationResult::Matches } else { ObservationResult::CrcMismatch }
    }

    fn observe_conflict(&mut self, offset: u64, value: u64, evidence: Evidence) {
        let others = self.conflicting.entry(offset).or_default();
        let index = others.iter().position(|other| other.value == value).unwrap_or(others.len());
        if index == others.len() {
            others.push(ConflictingValue { value, evidence: None, read: None });
        }
        let other = others.get_mut(index).expect("pushed if it was missing");
        if let Evidence::Read(event) = evidence {
            other.read.get_or_insert(event);
        }
        let strength = match evidence {
            Evidence::Read(_) | Evidence::Polled => Some(ConflictEvidence::Polled),
            Evidence::Acked | Evidence::Inferred => Some(ConflictEvidence::Reported),
            Evidence::OnDisk => None,
        };
        other.evidence = other.evidence.max(strength);
    }

    /// Records the operation that sent a value, and its outcome.
    pub(super) fn record_write(&mut self, value: u64, writer: OpId, outcome: Outcome) {
        let info = self.value_info.entry(value).or_default();
        info.writer = Some(writer);
        info.outcomes |= bit_of(outcome);
    }

    /// Sets `read_ok` for every value that was read. All observations by polls must have been
    /// recorded first.
    pub(super) fn finalize_reads(&mut self) {
        for page in &self.pages {
            let mut remaining = page.read;
            while remaining != 0 {
                let slot = usize::try_from(remaining.trailing_zeros()).expect("below 64");
                remaining &= remaining - 1;
                if let Some(value) = page.values.get(slot) {
                    self.value_info.entry(*value).or_default().read_ok = true;
                }
            }
        }
        for other in self.conflicting.values().flatten().filter(|other| other.read.is_some()) {
            self.value_info.entry(other.value).or_default().read_ok = true;
        }
    }

    /// Computes the rank of every occupied slot and the offset of every value. All observations
    /// must have been recorded first.
    pub(super) fn finalize(&mut self) {
        self.pages.sort_by_key(|page| page.number);
        self.page_index.clear();
        for (offset, others) in &self.conflicting {
            let (_, bit) = slot_of(*offset);
            if others.iter().any(|other| other.evidence.is_some()) {
                self.suspects.push(*offset);
                let index = self.pages.partition_point(|page| page.number < offset / PAGE_SLOTS);
                let page =
                    self.pages.get_mut(index).expect("a slot has a first value before others");
                if (page.polled | page.sent) & bit == 0 {
                    page.other |= bit;
                }
            }
        }
        for page in &mut self.pages {
            page.rank = self.occupied;
            self.occupied += u64::from(page.occupied().count_ones());
        }
        let mut values = Vec::new();
        for page in &self.pages {
            let mut remaining = page.occupied();
            while remaining != 0 {
                let offset = page.number * PAGE_SLOTS + u64::from(remaining.trailing_zeros());
                remaining &= remaining - 1;
                self.values_present_at(page, offset, &mut values);
                for value in &values {
                    let info = self.value_info.entry(*value).or_default();
                    match info.at {
                        None => info.at = Some(offset),
                        Some(first) => {
                            let duplicate = self.duplicates.entry(*value).or_insert_with(|| {
                                Duplicate { value: *value, offsets: vec![first] }
                            });
                            duplicate.offsets.push(offset);
                        }
                    }
                }
                values.clear();
            }
        }
        self.suspects.extend(self.duplicates.values().flat_map(|duplicate| &duplicate.offsets));
        self.suspects.sort_unstable();
        self.suspects.dedup();
    }

    /// Appends every value that is present at `offset` of this page to `into`.
    fn values_present_at(&self, page: &Page, offset: u64, into: &mut Vec<u64>) {
        let (slot, bit) = slot_of(offset);
        if (page.polled | page.sent) & bit != 0 {
            into.extend(page.values.get(slot));
        }
        if let Some(others) = self.conflicting.get(&offset) {
            into.extend(
                others.iter().filter(|other| other.evidence.is_some()).map(|other| other.value),
            );
        }
    }

    fn page(&self, offset: u64) -> Option<&Page> {
        let number = offset / PAGE_SLOTS;
        // Fast path: in a log without large gaps, a page's index is its number minus the first
        // page's number.
        let first = self.pages.first()?.number;
        let guess = usize::try_from(number.checked_sub(first)?).ok()?;
        if let Some(page) = self.pages.get(guess).filter(|page| page.number == number) {
            return Some(page);
        }
        let index = self.pages.binary_search_by_key(&number, |page| page.number).ok()?;
        self.pages.get(index)
    }

    /// Returns the first value that was observed at an offset, from any source.
    pub fn primary(&self, offset: u64) -> Option<u64> {
        let (slot, bit) = slot_of(offset);
        let page = self.page(offset)?;
        if page.filled & bit == 0 {
            return None;
        }
        page.values.get(slot).copied()
    }

    /// Returns the value that is present at an offset, or the first one if there are several.
    pub fn value(&self, offset: u64) -> Option<u64> {
        let (slot, bit) = slot_of(offset);
        let page = self.page(offset)?;
        if (page.polled | page.sent) & bit != 0 {
            return page.values.get(slot).copied();
        }
        let others = self.conflicting.get(&offset)?;
        others.iter().find(|other| other.evidence.is_some()).map(|other| other.value)
    }

    /// Returns all values that are present at an offset.
    pub fn values(&self, offset: u64) -> Vec<u64> {
        let mut values = Vec::new();
        if let Some(page) = self.page(offset) {
            self.values_present_at(page, offset, &mut values);
        }
        values
    }

    /// Returns the offset and value of each polled record that differs from its slot's first value.
    pub fn conflicting_reads(&self) -> impl Iterator<Item = (u64, u64)> {
        self.conflicting.iter().flat_map(|(offset, others)| {
            let polled =
                others.iter().filter(|other| other.evidence == Some(ConflictEvidence::Polled));
            polled.map(|other| (*offset, other.value))
        })
    }

    /// Returns the CRC-32C of the record at an offset, if one was recorded.
    pub fn crc(&self, offset: u64) -> Option<u32> {
        let (slot, bit) = slot_of(offset);
        let page = self.page(offset)?;
        if page.crc_known & bit == 0 {
            return None;
        }
        page.crcs.get(slot).copied()
    }

    /// Returns the completion event of the first `ok` poll that returned `value` at `offset`.
    pub fn first_read_event(&self, offset: u64, value: u64) -> Option<u32> {
        let (slot, bit) = slot_of(offset);
        let page = self.page(offset)?;
        if page.values.get(slot) == Some(&value) {
            return (page.read & bit != 0).then(|| page.first_read.get(slot).copied()).flatten();
        }
        self.conflicting.get(&offset)?.iter().find(|other| other.value == value)?.read
    }

    /// Returns the number of occupied slots below an offset.
    pub fn rank(&self, offset: u64) -> u64 {
        let (_, bit) = slot_of(offset);
        if let Some(page) = self.page(offset) {
            return page.rank + u64::from((page.occupied() & (bit - 1)).count_ones());
        }
        let after = self.pages.partition_point(|page| page.number < offset / PAGE_SLOTS);
        self.pages.get(after).map_or(self.occupied, |page| page.rank)
    }

    /// Returns the rank of the slot whose first present value is `value`, or of the last such slot
    /// if there are several.
    pub fn position(&self, value: u64) -> Option<u64> {
        let first = |offset: &u64| self.value(*offset) == Some(value);
        let offset = match self.duplicates.get(&value) {
            Some(duplicate) => duplicate.offsets.iter().rev().copied().find(first)?,
            None => self.value_info(value)?.at.filter(first)?,
        };
        Some(self.rank(offset))
    }

    /// Returns the slot with the given rank.
    pub fn nth(&self, rank: u64) -> Option<Slot> {
        let after = self.pages.partition_point(|page| page.rank <= rank);
        let page = self.pages.get(after.checked_sub(1)?)?;
        self.slots_of(page).find(|slot| slot.rank == rank)
    }

    /// Returns the known facts about a value.
    pub fn value_info(&self, value: u64) -> Option<&ValueInfo> {
        self.value_info.get(&value)
    }

    /// Returns all occupied slots in offset order.
    pub fn slots(&self) -> impl Iterator<Item = Slot> {
        self.pages.iter().flat_map(|page| self.slots_of(page))
    }

    fn slots_of<'a>(&'a self, page: &'a Page) -> impl Iterator<Item = Slot> + 'a {
        let mut remaining = page.occupied();
        let mut rank = page.rank;
        std::iter::from_fn(move || {
            if remaining == 0 {
                return None;
            }
            let offset = page.number * PAGE_SLOTS + u64::from(remaining.trailing_zeros());
            remaining &= remaining - 1;
            let (slot, bit) = slot_of(offset);
            let is_primary = (page.polled | page.sent) & bit != 0;
            let value =
                if is_primary { page.values.get(slot).copied() } else { self.value(offset) };
            rank += 1;
            Some(Slot {
                offset,
                rank: rank - 1,
                value: value.expect("an occupied slot has a value"),
                polled: page.polled & bit != 0,
            })
        })
    }

    /// Returns the offsets at which several values are present, with those values.
    pub fn conflicts(&self) -> impl Iterator<Item = (u64, Vec<u64>)> {
        self.conflicting
            .keys()
            .map(|offset| (*offset, self.values(*offset)))
            .filter(|(_, values)| values.len() > 1)
    }

    /// Returns the values that appear at several offsets.
    pub fn duplicates(&self) -> impl Iterator<Item = &Duplicate> {
        self.duplicates.values()
    }

    /// Returns the offsets of a value, if it is duplicated.
    pub fn duplicate(&self, value: u64) -> Option<&Duplicate> {
        self.duplicates.get(&value)
    }

    /// Returns whether any slot in `first..=last` has a conflict or a duplicate. A run over such a
    /// range must be checked record by record.
    pub fn is_suspect(&self, first: u64, last: u64) -> bool {
        let after = self.suspects.partition_point(|offset| *offset < first);
        self.suspects.get(after).is_some_and(|offset| *offset <= last)
    }

    /// Returns the number of occupied slots.
    pub fn len(&self) -> u64 {
        self.occupied
    }

    /// Returns whether the log has no occupied slots.
    pub fn is_empty(&self) -> bool {
        self.occupied == 0
    }
}
