//! Keeps the object list short, however many objects a partition has. A run of objects is written
//! to the location as a *page*, and one entry with their totals replaces them in the list.
//!
//! Retention and eviction work on single objects, so the leader takes a page back into the list
//! when either reaches it. Only readers and sweeps download pages.

use super::format::length;
use super::state::{Object, ObjectName, PageSize, Tier, TierChange};
use bytes::Bytes;
use std::ops::Range;

/// The number of objects in the first page. Each further page has one more, so the list grows with
/// the square root of the number of objects, and a manifest of a small partition stays small.
const PAGE_OBJECTS_MIN: usize = 32;
const PAGE_OBJECTS_MAX: usize = 1024;

/// The next change to the pages of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Paging<'a> {
    /// These objects become a page.
    Out(&'a [Object]),
    /// This page returns to the list.
    In(&'a Object),
}

impl Tier {
    pub fn next_paging(&self) -> Option<Paging<'_>> {
        let evicted_at = self.objects.len() - self.objects_from(self.evicted).len();
        let mut reached = [0, evicted_at].into_iter().filter_map(|at| self.objects.get(at));
        if let Some(page) = reached.find(|it| it.page.is_some()) {
            return Some(Paging::In(page));
        }
        let pages = self.objects.iter().filter(|it| it.page.is_some()).count();
        let size = (PAGE_OBJECTS_MIN + pages).min(PAGE_OBJECTS_MAX);
        // Do not page out the objects that retention and eviction reach next, because they would be
        // paged in again at once.
        let parts = [self.objects.get(size..evicted_at), self.objects.get(evicted_at + size..)];
        let mut runs =
            parts.into_iter().flatten().flat_map(|part| part.split(|object| object.page.is_some()));
        runs.find_map(|run| run.get(..size)).map(Paging::Out)
    }

    /// Returns the path and the contents of the page of some objects, and the change that lists it.
    pub fn build_page(&self, objects: &[Object], term: u64) -> ((String, Bytes), TierChange) {
        let contents = storage::codec::encode(&objects);
        let Range { start: first, end: next } = offsets_of(objects);
        let crc = crc32c::crc32c(&contents);
        let name = ObjectName { first, next, revision: self.revision, term, crc };
        let count = objects.len().try_into().unwrap_or(u64::MAX);
        let size = PageSize { objects: count, bytes: length(&contents) };
        let mut page = Object { name, page: Some(size), ..Object::default() };
        for object in objects {
            page.batch_bytes += object.batch_bytes;
            page.index_bytes += object.index_bytes;
            page.summary.merge(&object.summary);
            page.appended_ms = page.appended_ms.max(object.appended_ms);
        }
        ((self.path_of(&page), contents.into()), TierChange::Page { page, size })
    }

    /// Returns the number of objects, including those in pages.
    pub fn object_count(&self) -> u64 {
        self.objects.iter().map(|it| it.page.map_or(1, |page| page.objects)).sum()
    }

    pub(super) fn can_page(&self, page: &Object) -> bool {
        let run = self.objects.get(self.positions_of(&page.offsets())).unwrap_or_default();
        self.uploads_below > 0
            && page.name.revision == self.revision
            && !run.is_empty()
            && offsets_of(run) == page.offsets()
            && run.iter().all(|it| it.page.is_none())
    }

    pub(super) fn can_unpage(&self, objects: &[Object]) -> bool {
        let offsets = offsets_of(objects);
        let page = self.objects_from(offsets.start).first();
        let Some(page) = page.filter(|it| it.page.is_some() && it.offsets() == offsets) else {
            return false;
        };
        let is_valid =
            |it: &Object| !it.offsets().is_empty() && it.name.revision < page.name.revision;
        // The list had no object for offsets that were discarded before the page was written.
        let follows = |a: &Object, b: &Object| {
            let name = ObjectName { first: a.name.next, next: b.name.first, ..a.name };
            name.first <= name.next && !self.needs(&Object { name, ..*a })
        };
        objects.iter().all(is_valid) && objects.is_sorted_by(follows)
    }

    pub(super) fn unpage(&mut self, mut objects: Vec<Object>) {
        let offsets = offsets_of(&objects);
        objects.retain(|object| self.needs(object));
        self.replace(&offsets, objects);
    }

    /// Replaces the entries that lie within `offsets`.
    pub(super) fn replace(&mut self, offsets: &Range<u64>, entries: Vec<Object>) {
        self.objects.splice(self.positions_of(offsets), entries);
    }

    fn positions_of(&self, offsets: &Range<u64>) -> Range<usize> {
        let first = self.objects.partition_point(|it| it.name.first < offsets.start);
        first..self.objects.partition_point(|it| it.name.next <= offsets.end).max(first)
    }
}

impl Object {
    /// Returns the objects of this page, unless its `contents` are damaged.
    pub fn objects_of_page(&self, contents: &[u8]) -> Option<Vec<Self>> {
        let is_intact = crc32c::crc32c(contents) == self.name.crc;
        is_intact.then(|| storage::codec::decode(contents).ok())?
    }
}

fn offsets_of(objects: &[Object]) -> Range<u64> {
    objects.first().zip(objects.last()).map_or(0..0, |(a, b)| a.name.first..b.name.next)
}

#[cfg(test)]
mod tests {
    use super::super::state::tests::{change, next_object, tier_with};
    use super::*;
    use std::collections::BTreeMap;

    /// A tier with the pages that its leader has written.
    struct Paged {
        tier: Tier,
        pages: BTreeMap<String, Bytes>,
    }

    impl Paged {
        fn new() -> Self {
            let mut tier = tier_with([]);
            assert!(change(&mut tier, TierChange::Skip { to: 0 }));
            Self { tier, pages: BTreeMap::new() }
        }

        /// Adds an object of 64 MiB with a million offsets.
        fn add(&mut self) {
            let mut object = next_object(&self.tier, self.tier.end + 1_000_000);
            object.name.crc = u32::MAX;
            object.batch_bytes = 64 << 20;
            object.appended_ms = Some(1 << 41);
            object.summary.max_timestamp = object.appended_ms;
            assert!(change(&mut self.tier, TierChange::Add { object, epochs: Vec::new() }));
        }

        /// Evicts all but `local` objects. Like a leader, it does not pass a page.
        fn evict(&mut self, local: u64) {
            let due = self.tier.end.saturating_sub(local * 1_000_000);
            self.settle();
            while self.tier.evicted < due {
                let mut unevicted = self.tier.objects_from(self.tier.evicted).iter();
                let page = unevicted.find(|it| it.page.is_some());
                let below = page.map_or(due, |page| page.name.first.min(due));
                assert!(change(&mut self.tier, TierChange::Evict { below }));
                self.settle();
            }
        }

        fn settle(&mut self) {
            while let Some(paging) = self.tier.next_paging() {
                let next = match paging {
                    Paging::In(page) => TierChange::Unpage { objects: self.read(page) },
                    Paging::Out(objects) => {
                        let ((path, contents), next) = self.tier.build_page(objects, 1);
                        self.pages.insert(path, contents);
                        next
                    }
                };
                assert!(change(&mut self.tier, next));
            }
        }

        fn read(&self, page: &Object) -> Vec<Object> {
            storage::codec::decode(&self.pages[&self.tier.path_of(page)]).unwrap()
        }
    }

    #[test]
    fn a_million_objects_take_less_than_a_mebibyte_of_state() {
        let mut paged = Paged::new();
        for _ in 0..1000 {
            (0..1000).for_each(|_| paged.add());
            paged.evict(1500);
        }
        let tier = &paged.tier;
        assert_eq!((tier.object_count(), tier.check_invariants()), (1_000_000, Ok(())));
        assert_eq!(tier.objects.iter().map(Object::bytes).sum::<u64>(), 1_000_000 * (64 << 20));
        let bytes = storage::codec::encode(&(tier, tier.extension())).len();
        println!("{} entries in {bytes} bytes", tier.objects.len());
        assert!(bytes < 1 << 20, "{bytes}");

        // One page leads to the object of any offset.
        let offset = 654_321 * 1_000_000;
        let objects = paged.read(&tier.objects_from(offset)[0]);
        assert!(objects.iter().any(|it| it.name.first == offset && it.page.is_none()));
    }

    #[test]
    fn under_steady_retention_an_object_is_paged_out_at_most_twice() {
        for (retained, local) in [(70, 2), (150, 80), (400, 150), (400, 400)] {
            let mut paged = Paged::new();
            for added in 1..=2000_u64 {
                paged.add();
                paged.evict(local);
                let below = added.saturating_sub(retained) * 1_000_000;
                assert!(change(&mut paged.tier, TierChange::Forget { below }));
                paged.settle();
                assert_eq!(paged.tier.object_count(), added.min(retained));
            }
            let written = paged.pages.len();
            assert!((1..=2 * 2000 / PAGE_OBJECTS_MIN).contains(&written), "{retained}: {written}");
        }
    }

    #[test]
    fn the_objects_of_a_page_are_garbage_only_once_they_are_discarded() {
        let mut paged = Paged::new();
        (0..70).for_each(|_| paged.add());
        paged.evict(0);
        let page = paged.tier.objects[PAGE_OBJECTS_MIN];
        let objects = paged.read(&page);
        let offsets = objects[1].offsets();
        assert!(change(&mut paged.tier, TierChange::Discard { offsets }));
        let is_garbage = |it: &Object| paged.tier.is_garbage(&it.name, &objects, 1);
        assert_eq!([&page, &objects[0], &objects[1]].map(is_garbage), [false, false, true]);
    }
}
