//! Checks on both engines that a log matches its model after any sequence of appends, truncations,
//! purges and reopens.

use crate::logs::{Model, append, batch, data, open, position};
use bytes::Bytes;
use proptest::prelude::*;
use protocol::batch::RecordBatch;
use storage::{EngineKind, Entry, EntryKind, FlushPolicy, GroupId, Index, Log, Marker, Store};

const GROUP: GroupId = GroupId::new(7);

/// An operation on the log.
#[derive(Debug, Clone)]
enum Step {
    /// Appends entries of these kinds and sizes, in a new term if the flag is set.
    Append(Vec<(Kind, usize)>, bool),
    /// Appends entries of these kinds and sizes without waiting for the flush.
    AppendNoWait(Vec<(Kind, usize)>),
    /// Truncates the log to this fraction (out of 255) of its entries.
    Truncate(u8),
    /// Purges this fraction (out of 255) of the entries.
    Purge(u8),
    /// Purges beyond the last entry.
    PurgeBeyond(u8),
    /// Removes records from the selected sealed segment.
    Rewrite(u8),
    /// Seals the active segment.
    Seal,
    /// Reopens the store, after a clean shutdown if the flag is set.
    Reopen(bool),
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Data,
    Blank,
    Command,
}

fn entries() -> impl Strategy<Value = Vec<(Kind, usize)>> {
    let kind = prop_oneof![4 => Just(Kind::Data), 1 => Just(Kind::Blank), 1 => Just(Kind::Command)];
    let size = prop_oneof![8 => 1_usize..1500, 1 => 4000_usize..9000];
    prop::collection::vec((kind, size), 0..8)
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (entries(), prop::bool::weighted(0.2)).prop_map(|(e, term)| Step::Append(e, term)),
        3 => entries().prop_map(Step::AppendNoWait),
        3 => any::<u8>().prop_map(Step::Truncate),
        2 => any::<u8>().prop_map(Step::Purge),
        1 => (0_u8..3).prop_map(Step::PurgeBeyond),
        4 => any::<u8>().prop_map(Step::Rewrite),
        1 => Just(Step::Seal),
        2 => any::<bool>().prop_map(Step::Reopen),
    ]
}

struct Harness {
    engine: EngineKind,
    store: Option<Store>,
    log: Option<Log>,
    model: Model,
    term: u64,
    seed: u64,
    /// Declared last, so that it is dropped last.
    dir: tempfile::TempDir,
}

impl Harness {
    fn new(engine: EngineKind) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path(), engine);
        let log = store.log(GROUP).unwrap();
        let store = Some(store);
        let log = Some(log);
        Self { dir, engine, store, log, model: Model::default(), term: 1, seed: 0 }
    }

    fn log(&self) -> &Log {
        self.log.as_ref().unwrap()
    }

    fn entries(&mut self, sizes: &[(Kind, usize)]) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (number, (kind, size)) in sizes.iter().enumerate() {
            self.seed += 1;
            let index = self.model.next_index() + number as u64;
            let plain =
                |kind, payload| Entry { position: position(self.term, index), kind, payload };
            entries.push(match kind {
                Kind::Data => {
                    data(self.term, index, batch((*size % 5) as u32 + 1, *size, self.seed))
                }
                Kind::Blank => plain(EntryKind::Blank, Bytes::new()),
                Kind::Command => plain(EntryKind::Command, Bytes::from(vec![7; *size])),
            });
        }
        entries
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Append(sizes, new_term) => {
                self.term += u64::from(*new_term);
                let entries = self.entries(sizes);
                let expected = self.model.append(&entries);
                assert_eq!(append(self.log(), entries), expected);
            }
            Step::AppendNoWait(sizes) => {
                let entries = self.entries(sizes);
                self.model.append(&entries);
                self.log().append(entries, Box::new(|result| result.unwrap())).unwrap();
            }
            Step::Truncate(fraction) => {
                let next = self.index_at(*fraction);
                self.model.truncate(next);
                self.term += 1;
                self.log().truncate_after(Index::new(next).previous()).unwrap();
            }
            Step::Purge(fraction) => {
                let next = self.index_at(*fraction);
                if next > self.model.first_index() {
                    self.purge(self.model.marker(next - 1));
                }
            }
            Step::PurgeBeyond(distance) => {
                self.purge(self.model.marker(self.model.next_index() + u64::from(*distance)));
            }
            Step::Rewrite(selector) => self.rewrite(*selector),
            Step::Seal => self.log.as_ref().unwrap().seal().unwrap(),
            Step::Reopen(clean) => {
                if *clean {
                    self.store.as_ref().unwrap().close().unwrap();
                }
                self.log = None;
                self.store = None;
                let store = open(self.dir.path(), self.engine);
                self.log = Some(store.log(GROUP).unwrap());
                self.store = Some(store);
            }
        }
        self.model.check(self.log());
        self.check_ends();
    }

    /// Compacts a sealed segment: a third of the batches lose all their records, and another third
    /// lose some.
    fn rewrite(&mut self, selector: u8) {
        let ends = self.log().sealed_ends();
        let Some(end) = ends.get(usize::from(selector) % ends.len().max(1)) else { return };
        self.log().sync().unwrap();
        let log = self.log.clone().unwrap();
        self.model.rewrite(end.marker.position.index.get(), &log, |index, payload| {
            let batch = RecordBatch::stored(payload.clone()).unwrap();
            let keep = |offset: i64| match (index + u64::from(selector)) % 3 {
                0 => true,
                1 => offset % 2 == 0,
                _ => false,
            };
            // The model's copy of the batch does not have the assigned base offset.
            let base = batch.base_offset();
            let retained = batch.retain(1 << 20, |record| keep(record.offset - base)).unwrap();
            retained.map(RecordBatch::into_bytes)
        });
    }

    fn purge(&mut self, marker: Marker) {
        self.model.purge(marker);
        self.log().purge(marker).unwrap();
    }

    fn index_at(&self, part: u8) -> u64 {
        self.model.first_index() + self.model.entries.len() as u64 * u64::from(part) / 255
    }

    fn check_ends(&self) {
        for end in self.log().sealed_ends() {
            assert_eq!(end.marker, self.model.marker(end.marker.position.index.get()));
            assert!(end.bytes > 0);
        }
    }
}

fn check_against_model(engine: EngineKind, steps: &[Step]) {
    let mut harness = Harness::new(engine);
    harness.log().set_flush(FlushPolicy::Always);
    for step in steps {
        harness.step(step);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 200, ..ProptestConfig::default() })]

    #[test]
    fn the_segment_engine_log_matches_the_model(steps in prop::collection::vec(step(), 1..40)) {
        check_against_model(EngineKind::Segment, &steps);
    }

    #[test]
    fn the_sled_engine_log_matches_the_model(steps in prop::collection::vec(step(), 1..40)) {
        check_against_model(EngineKind::Sled, &steps);
    }
}
