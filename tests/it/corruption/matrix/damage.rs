//! Damages the files of a case, and derives the loss that this permits.

use super::case::{Case, File, Harm, Place, Spread, Stop, Subject};
use super::files::{self, FILE_HEADER, Frame, Segment};
use super::loss::Loss;
use super::stage::Stage;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use storage::disk::{Disk, RealDisk};

/// The length of a run of zeros outside a header. It often reaches the next frame.
const PAGE_BYTES: usize = 4096;
/// The number of entries at the end of the log that a stale replica lacks.
pub const MISSED_WRITES: usize = 3;

/// The damage of one file.
#[derive(Debug)]
enum Edit {
    Overwrite(usize, Vec<u8>),
    Truncate(usize),
    Remove,
}

impl Edit {
    /// Returns an edit that begins in `target`.
    fn within(case: Case, bytes: &[u8], target: Range<usize>, rng: &mut StdRng) -> Self {
        let at = rng.random_range(target.clone());
        match case.harm {
            Harm::Flipped => Self::Overwrite(at, vec![bytes[at] ^ (1 << rng.random_range(0..8))]),
            Harm::Zeroed if matches!(case.place, Place::FileHeader | Place::FrameHeader) => {
                Self::Overwrite(target.start, vec![0; target.len()])
            }
            Harm::Zeroed => Self::Overwrite(at, vec![0; PAGE_BYTES.min(bytes.len() - at)]),
            Harm::Truncated => Self::Truncate(at),
            Harm::Missing => Self::Remove,
        }
    }

    fn applied_to(&self, bytes: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Overwrite(at, new) => {
                Some([&bytes[..*at], new, &bytes[at + new.len()..]].concat())
            }
            Self::Truncate(at) => Some(bytes[..*at].to_vec()),
            Self::Remove => None,
        }
    }

    fn apply(&self, disk: &dyn Disk, path: &Path) {
        let name = path.display();
        match self {
            Self::Overwrite(at, new) => {
                tracing::warn!("matrix: overwriting {} bytes at {at} of {name}", new.len());
                files::write(disk, path, *at, new);
            }
            Self::Truncate(at) => {
                tracing::warn!("matrix: truncating {name} at {at}");
                let file = disk.open(path).unwrap();
                file.set_len(*at as u64).and_then(|()| file.sync_data()).unwrap();
            }
            Self::Remove => {
                tracing::warn!("matrix: removing {name}");
                disk.remove(path).and_then(|()| disk.sync_dir(path.parent().unwrap())).unwrap();
            }
        }
    }
}

/// Stops the nodes and damages their files. `log` is the subject's directory below that of a node.
/// Also returns the last entries if their damage is indistinguishable from a torn write.
pub async fn inflict(
    stage: &mut impl Stage,
    case: Case,
    seed: u64,
    nodes: &[u64],
    log: &Path,
) -> (Loss, Vec<Frame>) {
    // After a power cut, the last frames may be only in the journal.
    let mut logs = read_logs(stage, case, nodes, log);
    let stop = case.stop(seed);
    for node in nodes.iter().filter(|_| stop != Stop::Running) {
        stage.stop(*node, stop).await;
    }
    if stop == Stop::Clean {
        // A leader that stops hands over, and its successor appends an entry.
        logs = read_logs(stage, case, nodes, log);
    }
    if case.file.is_object() {
        return (damage_object(stage, case, &mut StdRng::seed_from_u64(seed)), Vec::new());
    }
    let mut copies: BTreeMap<u64, Vec<Frame>> = BTreeMap::new();
    for (rank, (node, segments)) in nodes.iter().zip(&logs).enumerate() {
        // All nodes draw the same position. If the case needs different positions, each node shifts
        // it by its rank.
        let rng = &mut StdRng::seed_from_u64(seed);
        let differs =
            case.spread == Spread::AllDifferent || (case.spread == Spread::Two && rng.random());
        let shift = if differs { rank } else { 0 };
        let (disk, dir) = stage.disk(*node);
        if case.file.is_segment() {
            for frame in damage_segment(disk, case, segments, shift, rng) {
                copies.entry(frame.index).or_default().push(frame);
            }
        } else {
            let disk = if case.file.is_of_segment_engine() { disk } else { &RealDisk };
            damage_other(disk, &dir, log, case, shift, rng);
        }
    }
    let destroyed = copies.into_values().filter(|it| it.len() == nodes.len());
    let destroyed: Vec<Frame> = destroyed.map(|mut it| it.remove(0)).collect();
    let last = logs[0].iter().flat_map(|segment| &segment.frames).next_back().map(|it| it.index);
    let may_be_torn = case.spread.is_everywhere() && matches!(stop, Stop::Kill | Stop::PowerCut);
    // A lost page leaves zeros in several entries. No crash shortens or removes a file.
    let is_torn = may_be_torn
        && destroyed.last().map(|it| it.index) == last
        && (destroyed.len() == 1 || (case.harm, case.place) == (Harm::Zeroed, Place::Payload));
    let torn = if is_torn { destroyed.clone() } else { Vec::new() };
    (permitted_loss(case, stop, &destroyed, &logs[0]), torn)
}

fn read_logs(stage: &impl Stage, case: Case, nodes: &[u64], log: &Path) -> Vec<Vec<Segment>> {
    let read_log = |node: &u64| {
        let (disk, dir) = stage.disk(*node);
        if case.file == File::Index {
            // Indexes are not synced, so a power cut might leave none.
            disk.sync_filesystem(&dir).unwrap();
        }
        files::segments(disk, &dir.join(log))
    };
    nodes.iter().map(read_log).collect()
}

fn permitted_loss(case: Case, stop: Stop, destroyed: &[Frame], log: &[Segment]) -> Loss {
    let is_uploaded = case.subject == Subject::Tiered && case.file == File::Sealed;
    if !case.spread.is_everywhere() || is_uploaded {
        return Loss::Nothing;
    }
    if case.file == File::Entries || (case.file == File::Journal && stop == Stop::PowerCut) {
        return Loss::AnyLog;
    }
    let Some(first) = destroyed.first() else { return Loss::Nothing };
    let mut frames = log.iter().flat_map(|it| &it.frames);
    if case.subject.is_topic() {
        Loss::of_records(destroyed, frames.next_back().unwrap())
    } else if case.subject == Subject::Coordinator {
        Loss::Coordinator
    } else {
        let from = frames.filter(|it| it.index >= first.index).find_map(|it| it.write);
        Loss::Metadata { from: from.unwrap_or(u64::MAX) }
    }
}

fn choose<'a, T>(choices: &'a [T], shift: usize, rng: &mut StdRng) -> &'a T {
    &choices[(rng.random_range(0..choices.len()) + shift) % choices.len()]
}

/// Returns the entries that the file alone can no longer provide.
fn damage_segment(
    disk: &dyn Disk,
    case: Case,
    segments: &[Segment],
    shift: usize,
    rng: &mut StdRng,
) -> Vec<Frame> {
    let (active, sealed) = segments.split_last().unwrap();
    let is_inside = matches!(case.place, Place::FrameHeader | Place::Payload);
    let shares_file = is_inside && case.harm != Harm::Truncated && rng.random();
    let Segment { path, bytes, frames } = if case.file == File::Active {
        active
    } else {
        choose(sealed, if shares_file { 0 } else { shift }, rng)
    };
    let mut targets: Vec<&Frame> = frames.iter().filter(|it| !it.payload.is_empty()).collect();
    if case.spread.has_stale_replica() {
        targets.drain(..targets.len().saturating_sub(MISSED_WRITES));
    }
    let (last, earlier) = targets.split_last().unwrap();
    let frame = if earlier.is_empty() { last } else { choose(earlier, shift, rng) };
    let target = match case.place {
        Place::FileHeader | Place::Anywhere => FILE_HEADER,
        Place::FrameHeader => frame.header.clone(),
        Place::Payload => frame.payload.clone(),
        Place::LastEntry => last.payload.clone(),
    };
    let edit = Edit::within(case, bytes, target, rng);
    edit.apply(disk, path);
    // A power cut can leave every frame in the journal alone. Without its header, such a file is
    // indistinguishable from one that was erased, together with writes that bypassed the journal.
    let stored = files::read(disk, path).unwrap_or_default();
    let is_stored = |frame: &Frame| {
        let range = frame.header.start..frame.payload.end;
        stored.get(range.clone()) == bytes.get(range)
    };
    let is_blank = (case.harm, case.place) == (Harm::Zeroed, Place::FileHeader)
        && !frames.iter().any(is_stored);
    let after = edit.applied_to(bytes).filter(|_| !is_blank).unwrap_or_default();
    let is_changed = |range: &Range<usize>| after.get(range.clone()) != bytes.get(range.clone());
    // A batch has its own length and checksum, and one wrong bit of a header can be found.
    // Both need the position of the header, which damage to the frames before it can hide.
    let needs_header = |frame: &Frame| {
        (frame.offsets.is_empty() || case.place != Place::FrameHeader) && case.harm != Harm::Flipped
    };
    let is_destroyed = |frame: &&Frame| {
        is_changed(&frame.payload) || (needs_header(frame) && is_changed(&frame.header))
    };
    let destroyed: Vec<Frame> = frames.iter().filter(is_destroyed).cloned().collect();
    let entries: Vec<_> = destroyed.iter().map(|it| (it.index, &it.offsets)).collect();
    tracing::warn!("matrix: the destroyed entries and their offsets are {entries:?}");
    destroyed
}

fn damage_other(
    disk: &dyn Disk,
    dir: &Path,
    log: &Path,
    case: Case,
    shift: usize,
    rng: &mut StdRng,
) {
    let path = match case.file {
        File::Index => {
            let indexes = disk.list(&dir.join("indexes").join(log.file_name().unwrap()));
            choose(&indexes.expect("the log has stored indexes"), shift, rng).clone()
        }
        File::Journal => dir.join("journal"),
        File::StateDatabase => dir.join("state/db"),
        File::StateRows => dir.join("state/rows"),
        File::Events => dir.join("events"),
        File::Entries => dir.join("entries/db"),
        File::StateDirectory => return std::fs::remove_dir_all(dir.join("state")).unwrap(),
        File::Sealed | File::Active | File::UploadedObject | File::EvictedObject => unreachable!(),
    };
    let bytes = files::read(disk, &path).unwrap_or_else(|| panic!("no {}", path.display()));
    let target = if case.place == Place::FileHeader {
        // The journal has two headers.
        let start = *choose(&[0, PAGE_BYTES], 0, rng);
        start..start + 36
    } else {
        used_byte(&bytes, shift, rng)
    };
    Edit::within(case, &bytes, target, rng).apply(disk, &path);
}

/// Chooses a byte that is not zero, because most zeros are unused space.
fn used_byte(bytes: &[u8], shift: usize, rng: &mut StdRng) -> Range<usize> {
    let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
    let at = *choose(&used, shift * used.len() / 3, rng);
    at..at + 1
}

fn damage_object(stage: &impl Stage, case: Case, rng: &mut StdRng) -> Loss {
    let objects = stage.objects();
    let (path, bytes) = choose(&objects, 0, rng);
    let edit = Edit::within(case, bytes, used_byte(bytes, 0, rng), rng);
    tracing::warn!("matrix: damaging {path}");
    stage.replace_object(path, edit.applied_to(bytes));
    if case.file == File::UploadedObject {
        return Loss::Nothing;
    }
    // The object has one block, and its name begins with its range of offsets.
    let mut fields =
        path.rsplit('/').next().unwrap().split('.').map(|field| field.parse().unwrap());
    let offsets: Range<u64> = fields.next().unwrap()..fields.next().unwrap();
    Loss::Records { offsets: offsets.collect(), open_end: None, has_outcomes: false }
}
