//! Tests the segment engine on a faulty disk. Data covered by a completed barrier must survive
//! every power cut byte for byte. Recovery must accept all intact data, never invent entries, and
//! detect every corrupt durable byte.

#![allow(clippy::cast_precision_loss, reason = "the numbers in these tests are small")]

use bytes::Bytes;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage::disk::FaultyDisk;
use storage::engine::segment::{HEADER_BYTES, SegmentEngine, frame_bytes};
use storage::engine::{Engine, Frame, KnownSegmentState, RecoverError, SegmentId};
use storage::{EntryKind, GroupId, Header, Index, Offset, Position, StoredEntry, Term};

const DIR: &str = "/data";
const SEGMENT_BYTES: u64 = 16 << 10;
const GROUPS: u64 = 6;

fn open(disk: &FaultyDisk) -> SegmentEngine {
    SegmentEngine::open(Arc::new(disk.clone()), Path::new(DIR), SEGMENT_BYTES).unwrap()
}

fn id(group: u64, first: u64) -> SegmentId {
    SegmentId { group: GroupId::new(group), first: Index::new(first) }
}

fn path(segment: SegmentId) -> PathBuf {
    format!("{DIR}/segments/{}/{:020}.log", segment.group, segment.first.get()).into()
}

/// Builds a frame. `version` distinguishes entries with the same index that were written before and
/// after a truncation.
fn frame(index: u64, version: u64, len: usize, durable: Option<u64>) -> Frame {
    let fill = |position: usize| (index as usize * 7 + version as usize * 13 + position) as u8;
    let payload: Bytes = (0..len).map(fill).collect();
    let header = Header {
        position: Position::new(Term::new(version), Index::new(index)),
        kind: EntryKind::Command,
        base_offset: Offset::new(index),
        record_count: 1,
        max_timestamp: -1,
        payload_len: len as u32,
    };
    Frame { header, payload, durable: durable.map(Index::new) }
}

/// The model of a segment: what the log layer would know about it.
#[derive(Debug, Default)]
struct ModelSegment {
    entries: Vec<Frame>,
    /// The number of entries that a completed barrier has covered.
    durable: usize,
}

impl ModelSegment {
    fn bytes(&self) -> u64 {
        let frames = self.entries.iter().map(|frame| frame_bytes(frame.header.payload_len));
        HEADER_BYTES + frames.sum::<u64>()
    }
}

type ModelLog = BTreeMap<SegmentId, ModelSegment>;

struct Harness {
    disk: FaultyDisk,
    engine: SegmentEngine,
    logs: BTreeMap<u64, ModelLog>,
    version: u64,
}

#[derive(Debug, Clone)]
enum Step {
    Append { group: u64, lens: Vec<usize> },
    Barrier { groups: Vec<u64> },
    Truncate { group: u64, keep: prop::sample::Index },
    Roll { group: u64 },
    Replace { group: u64, target: prop::sample::Index, fails: bool },
    RemoveFirst { group: u64 },
    RemoveGroup { group: u64 },
    PowerCut,
    Restart,
    FailingSync { group: u64 },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let group = 0..GROUPS;
    let lens = prop::collection::vec(prop_oneof![0..200_usize, 400..3000_usize], 1..6);
    let groups = prop::sample::subsequence((0..GROUPS).collect::<Vec<_>>(), 1..=6);
    let step = prop_oneof![
        10 => (group.clone(), lens).prop_map(|(group, lens)| Step::Append { group, lens }),
        5 => groups.prop_map(|groups| Step::Barrier { groups }),
        2 => (group.clone(), any::<prop::sample::Index>())
            .prop_map(|(group, keep)| Step::Truncate { group, keep }),
        1 => group.clone().prop_map(|group| Step::Roll { group }),
        3 => (group.clone(), any::<prop::sample::Index>(), prop::bool::weighted(0.3))
            .prop_map(|(group, target, fails)| Step::Replace { group, target, fails }),
        1 => group.clone().prop_map(|group| Step::RemoveFirst { group }),
        1 => group.clone().prop_map(|group| Step::RemoveGroup { group }),
        3 => Just(Step::PowerCut),
        1 => Just(Step::Restart),
        1 => group.prop_map(|group| Step::FailingSync { group }),
    ];
    prop::collection::vec(step, 1..60)
}

impl Harness {
    fn new(seed: u64, is_mount: bool) -> Self {
        let disk = FaultyDisk::new(seed);
        disk.set_mount(is_mount);
        let engine = open(&disk);
        Self { disk, engine, logs: BTreeMap::new(), version: 1 }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Append { group, lens } => self.append(group, &lens),
            Step::Barrier { groups } => self.barrier(&groups),
            Step::Truncate { group, keep } => self.truncate(group, keep),
            Step::Roll { group } => self.roll(group),
            Step::Replace { group, target, fails } => self.replace(group, target, fails),
            Step::RemoveFirst { group } => self.remove_first(group),
            Step::RemoveGroup { group } => {
                self.engine.remove_group(GroupId::new(group)).unwrap();
                self.logs.remove(&group);
            }
            Step::PowerCut => self.reopen(true),
            Step::Restart => self.reopen(false),
            Step::FailingSync { group } => self.fail_sync(group),
        }
    }

    fn append(&mut self, group: u64, lens: &[usize]) {
        if self.logs.get(&group).and_then(|log| log.values().last()).is_none_or(|last| {
            let added_bytes: u64 = lens.iter().map(|len| frame_bytes(*len as u32)).sum();
            last.bytes() + added_bytes > SEGMENT_BYTES
        }) {
            self.roll(group);
        }
        let (segment, model) = self.logs.get_mut(&group).unwrap().last_entry_mut();
        let next = segment.first.get() + model.entries.len() as u64;
        let durable = model.durable.checked_sub(1).map(|last| segment.first.get() + last as u64);
        let indexed_lens = (next..).zip(lens);
        let frames: Vec<Frame> =
            indexed_lens.map(|(index, len)| frame(index, self.version, *len, durable)).collect();
        self.engine.write(segment, &frames).unwrap();
        model.entries.extend(frames);
    }

    fn roll(&mut self, group: u64) {
        let log = self.logs.entry(group).or_default();
        let first = match log.iter().last() {
            Some((_, last)) if last.entries.is_empty() => return,
            Some((segment, last)) => segment.first.get() + last.entries.len() as u64,
            None => self.version,
        };
        self.engine.create(id(group, first), Offset::new(first)).unwrap();
        log.insert(id(group, first), ModelSegment::default());
    }

    fn barrier(&mut self, groups: &[u64]) {
        let selected = self.logs.iter_mut().filter(|(group, _)| groups.contains(group));
        let mut dirty = Vec::new();
        for (segment, model) in selected.flat_map(|(_, log)| log.iter_mut()) {
            if model.durable < model.entries.len() {
                dirty.push(*segment);
                model.durable = model.entries.len();
            }
        }
        self.engine.barrier(&dirty).unwrap();
    }

    /// Truncates as a log does: removes whole segments from the end, then shortens the last
    /// remaining one.
    fn truncate(&mut self, group: u64, keep: prop::sample::Index) {
        let Some(log) = self.logs.get_mut(&group) else { return };
        let total: usize = log.values().map(|model| model.entries.len()).sum();
        let mut removed = total - keep.index(total + 1);
        while let Some(entry) = log.last_entry() {
            let segment = *entry.key();
            let count = entry.get().entries.len();
            if removed < count || log.len() == 1 {
                break;
            }
            removed -= count;
            self.engine.remove(segment).unwrap();
            log.remove(&segment);
        }
        let (segment, model) = log.last_entry_mut();
        let remaining = model.entries.len() - removed;
        let last =
            remaining.checked_sub(1).map(|last| Index::new(segment.first.get() + last as u64));
        self.engine.cut(segment, last).unwrap();
        model.entries.truncate(remaining);
        model.durable = model.durable.min(remaining);
        self.version += 1;
    }

    /// Replaces a segment as compaction does. The segment must be durable and have a successor.
    fn replace(&mut self, group: u64, target: prop::sample::Index, fails: bool) {
        let Some(log) = self.logs.get_mut(&group).filter(|log| log.len() > 1) else { return };
        let sealed = target.index(log.len() - 1);
        let (segment, model) = log.iter_mut().nth(sealed).unwrap();
        if model.durable < model.entries.len() {
            return;
        }
        let shrunk = model.entries.iter().map(|frame| {
            let payload = frame.payload.slice(..frame.payload.len() / 2);
            let payload_len = payload.len() as u32;
            let header = Header { payload_len, ..frame.header };
            Frame { header, payload, durable: header.position.index.previous() }
        });
        let shrunk: Vec<Frame> = shrunk.collect();
        let mut chunks = shrunk.chunks(3);
        if fails {
            self.disk.fail_syncs(1);
        }
        let result =
            self.engine.replace(*segment, &mut || Ok(chunks.next().unwrap_or_default().to_vec()));
        assert_eq!(result.is_err(), fails, "{result:?}");
        if !fails {
            model.entries = shrunk;
        }
    }

    fn remove_first(&mut self, group: u64) {
        let Some(log) = self.logs.get_mut(&group).filter(|log| log.len() > 1) else { return };
        let (segment, _) = log.pop_first().unwrap();
        self.engine.remove(segment).unwrap();
    }

    /// Fails a sync, and checks that the segment rejects writes and barriers until recovery makes
    /// its entries durable.
    fn fail_sync(&mut self, group: u64) {
        let Some(log) = self.logs.get_mut(&group) else { return };
        let (segment, model) = log.last_entry_mut();
        if model.durable == model.entries.len() {
            return;
        }
        self.disk.fail_syncs(1);
        self.engine.barrier(&[segment]).unwrap_err();
        let next = segment.first.get() + model.entries.len() as u64;
        let more = [frame(next, self.version, 10, None)];
        self.engine.write(segment, &more).expect_err("a failed sync poisons the segment");
        self.engine.barrier(&[segment]).expect_err("a failed sync is never retried");
        let known =
            KnownSegmentState { base_offset: Offset::new(segment.first.get()), durable: None };
        let headers = self.engine.recover(segment, known).unwrap();
        assert_eq!(headers.len(), model.entries.len());
        // Recovery rewrote and synced the entries.
        model.durable = model.entries.len();
    }

    fn reopen(&mut self, power_cut: bool) {
        if power_cut {
            self.disk = self.disk.power_cut();
        }
        // Drop the old engine before opening the new one, because a directory has only one owner.
        self.engine = open(&FaultyDisk::new(0));
        self.engine = open(&self.disk);
        self.version += 1;
        let actual_groups: Vec<u64> =
            self.engine.groups().unwrap().iter().map(|group| group.get()).collect();
        let expected_groups: Vec<u64> = self.logs.keys().copied().collect();
        assert!(
            actual_groups.iter().all(|group| expected_groups.contains(group)),
            "a removed group reappeared"
        );
        for (group, log) in &mut self.logs {
            let on_disk = self.engine.segments(GroupId::new(*group)).unwrap();
            assert_eq!(on_disk, log.keys().copied().collect::<Vec<_>>(), "segments of {group}");
            for (segment, model) in log.iter_mut() {
                recover(&self.engine, *segment, model, power_cut);
            }
            // Segments after a gap were never durable either, so the log layer would remove them.
            drop_after_gap(&self.engine, log);
        }
    }

    fn check_reads(&self) {
        for (segment, model) in self.logs.values().flatten() {
            let read = self.engine.read(*segment, segment.first, usize::MAX).unwrap();
            assert_eq!(read, stored(&model.entries));
            let headers = self.engine.headers(*segment, segment.first, usize::MAX).unwrap();
            assert!(headers.into_iter().eq(stored(&model.entries).iter().map(|it| it.header)));
        }
    }
}

trait LastEntry {
    fn last_entry_mut(&mut self) -> (SegmentId, &mut ModelSegment);
}

impl LastEntry for ModelLog {
    fn last_entry_mut(&mut self) -> (SegmentId, &mut ModelSegment) {
        let (segment, model) = self.iter_mut().next_back().expect("a log has a segment");
        (*segment, model)
    }
}

fn stored(frames: &[Frame]) -> Vec<StoredEntry> {
    let entry = |f: &Frame| StoredEntry { header: f.header, payload: f.payload.clone() };
    frames.iter().map(entry).collect()
}

fn recover(engine: &SegmentEngine, segment: SegmentId, model: &mut ModelSegment, power_cut: bool) {
    let first = segment.first.get();
    let durable = model.durable.checked_sub(1).map(|last| Index::new(first + last as u64));
    let known = KnownSegmentState { base_offset: Offset::new(first), durable };
    let headers = engine.recover(segment, known).unwrap();
    assert!(headers.len() >= model.durable, "{} of {} durable", headers.len(), model.durable);
    let found = headers.len();
    let written = model.entries.len();
    assert!(
        found <= written,
        "found {found} entries in {segment:?}, but only {written} were written"
    );
    assert!(power_cut || headers.len() == model.entries.len(), "lost without a power cut");
    model.entries.truncate(headers.len());
    model.durable = headers.len();
    let written: Vec<Header> = model.entries.iter().map(|frame| frame.header).collect();
    assert_eq!(headers, written);
}

fn drop_after_gap(engine: &SegmentEngine, log: &mut ModelLog) {
    let mut next = None;
    let mut has_gap = false;
    let mut dropped = Vec::new();
    for (segment, model) in &*log {
        has_gap |= next.is_some_and(|next| next != segment.first.get());
        if has_gap {
            assert_eq!(model.durable.min(1), model.entries.len().min(1));
            dropped.push(*segment);
        }
        next = Some(segment.first.get() + model.entries.len() as u64);
    }
    for segment in dropped.into_iter().rev() {
        engine.remove(segment).unwrap();
        log.remove(&segment);
    }
    if has_gap {
        let (segment, model) = log.last_entry_mut();
        let last = model.entries.last().map(|frame| frame.header.position.index);
        engine.cut(segment, last).unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn writes_covered_by_a_barrier_survive_every_power_cut(
        seed in any::<u64>(),
        mount in any::<bool>(),
        steps in steps(),
    ) {
        let mut harness = Harness::new(seed, mount);
        for step in steps {
            harness.step(step);
        }
        harness.check_reads();
        harness.reopen(true);
        harness.check_reads();
    }

    #[test]
    fn every_corrupt_byte_in_a_durable_frame_is_detected(
        seed in any::<u64>(),
        lens in prop::collection::vec(0..900_usize, 2..8),
        place in any::<prop::sample::Index>(),
        bit in 0..8_u8,
        clean in any::<bool>(),
    ) {
        let disk = FaultyDisk::new(seed);
        let segment = id(1, 0);
        let next = lens.len() as u64;
        let frames: Vec<Frame> =
            (0..next).map(|n| frame(n, 1, lens[n as usize], n.checked_sub(1))).collect();
        let engine = open(&disk);
        engine.create(segment, Offset::ZERO).unwrap();
        engine.write(segment, &frames).unwrap();
        engine.barrier(&[segment]).unwrap();
        // After an unclean shutdown, no durability claim covers the last frame.
        let claimed = if clean { &frames[..] } else { &frames[..frames.len() - 1] };
        let claimed_bytes: u64 =
            claimed.iter().map(|frame| frame_bytes(frame.header.payload_len)).sum();
        let position = HEADER_BYTES + place.index(claimed_bytes as usize) as u64;
        disk.flip(&path(segment), position, 1 << bit);

        // Read through the running engine.
        let read = read_to_end(&engine, segment);
        prop_assert!(is_intact_or_crc_error(read, &frames), "byte {position} passed a read");
        engine.create(id(1, next), Offset::ZERO).unwrap();
        drop(engine);

        // Read the segment after reopening it as sealed.
        let engine = open(&disk);
        engine.open_sealed(segment, Offset::ZERO).unwrap();
        engine.open_sealed(id(1, next), Offset::ZERO).unwrap();
        let read = read_to_end(&engine, segment);
        prop_assert!(is_intact_or_crc_error(read, &frames), "byte {position} passed a sealed read");
        drop(engine);

        // Recovery.
        let engine = open(&disk);
        let durable = clean.then(|| Index::new(next - 1));
        match engine.recover(segment, KnownSegmentState { base_offset: Offset::ZERO, durable }) {
            Err(RecoverError::Corrupt { place, .. }) => {
                prop_assert!(place.contains("00000000000000000000.log"), "{place}");
            }
            Ok(_) => {
                // Only a change to the padding may go undetected, because padding is not part of an
                // entry.
                let read = engine.read(segment, Index::ZERO, usize::MAX).unwrap();
                prop_assert_eq!(read, stored(&frames), "byte {} passed recovery", position);
            }
            Err(RecoverError::Io(error)) => panic!("{error}"),
        }
    }
}

/// Reads a whole segment. A read ends before damage, and the next one reports it.
fn read_to_end(engine: &SegmentEngine, segment: SegmentId) -> std::io::Result<Vec<StoredEntry>> {
    let mut entries = engine.read(segment, Index::ZERO, usize::MAX)?;
    entries.extend(engine.read(segment, Index::new(entries.len() as u64), usize::MAX)?);
    Ok(entries)
}

/// Returns whether the read either failed with a CRC error that includes the byte position, or
/// returned exactly the written bytes because only padding was corrupted.
fn is_intact_or_crc_error(read: std::io::Result<Vec<StoredEntry>>, frames: &[Frame]) -> bool {
    match read {
        Ok(entries) => entries == stored(frames),
        Err(error) => {
            error.kind() == std::io::ErrorKind::InvalidData
                && error.to_string().contains("crc")
                && error.to_string().contains(".log: frame at byte ")
        }
    }
}
