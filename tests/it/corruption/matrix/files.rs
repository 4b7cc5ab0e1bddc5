//! Reads segment files without the code under test.

use crc32c::{crc32c, crc32c_append};
use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use storage::disk::Disk;

/// The part of a segment's first block that is in use.
pub const FILE_HEADER: Range<usize> = 0..52;
const FIRST_FRAME: usize = 4096;
const FRAME_HEADER_BYTES: usize = 64;
/// The text before the number of a write, in all that it stores.
pub const LABEL: &str = "write-";

#[derive(Debug, Clone)]
pub struct Frame {
    pub index: u64,
    pub offsets: Range<u64>,
    pub header: Range<usize>,
    pub payload: Range<usize>,
    /// The number of the write that the entry holds.
    pub write: Option<u64>,
}

pub struct Segment {
    pub path: PathBuf,
    pub bytes: Vec<u8>,
    /// The frames before the first one that is not intact.
    pub frames: Vec<Frame>,
}

pub fn read(disk: &dyn Disk, path: &Path) -> Option<Vec<u8>> {
    let file = disk.open(path).ok()?;
    file.read_to_vec(0, file.len().ok()?.try_into().unwrap()).ok()
}

/// Writes durably to an existing file.
pub fn write(disk: &dyn Disk, path: &Path, position: usize, bytes: &[u8]) {
    let file = disk.open(path).unwrap();
    if !bytes.is_empty() {
        file.write_all_at(position as u64, &mut [IoSlice::new(bytes)]).unwrap();
    }
    file.sync_data().unwrap();
}

/// Returns the segments in the directory of a log, in order.
pub fn segments(disk: &dyn Disk, log: &Path) -> Vec<Segment> {
    let paths = disk.list(log).unwrap_or_default().into_iter();
    let paths = paths.filter(|path| path.extension().is_some_and(|it| it == "log"));
    let segment = |path: PathBuf| {
        let bytes = read(disk, &path)?;
        Some(Segment { frames: frames(&bytes), path, bytes })
    };
    paths.filter_map(segment).collect()
}

/// Returns the indexes of a log's entries, or the first place where it is not intact. Only the
/// caller can tell whether entries are missing at either end.
pub fn intact_entries(segments: &[Segment]) -> Result<Range<u64>, String> {
    let first_of = |it: &Segment| it.path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
    let first: u64 = first_of(segments.first().ok_or("the log has no file")?);
    let mut next = first;
    for segment in segments {
        if checksum_seed(&segment.bytes).is_none() {
            return Err(format!("the header of {} is damaged", segment.path.display()));
        }
        if first_of(segment) != next {
            return Err(format!("entry {next} is damaged, before {}", segment.path.display()));
        }
        next += segment.frames.len() as u64;
    }
    Ok(first..next)
}

fn checksum_seed(bytes: &[u8]) -> Option<u32> {
    let header = bytes.get(FILE_HEADER)?;
    (header[48..] == crc32c(&header[..48]).to_le_bytes()).then(|| crc32c(&header[40..48]))
}

fn frames(bytes: &[u8]) -> Vec<Frame> {
    let Some(seed) = checksum_seed(bytes) else { return Vec::new() };
    let next = |frame: &Frame| frame_at(bytes, frame.payload.end.next_multiple_of(8), seed);
    std::iter::successors(frame_at(bytes, FIRST_FRAME, seed), next).collect()
}

fn frame_at(bytes: &[u8], position: usize, seed: u32) -> Option<Frame> {
    let header = position..position + FRAME_HEADER_BYTES;
    let fields = bytes.get(header.clone())?;
    let short = |at: usize| u32::from_le_bytes(fields[at..at + 4].try_into().unwrap());
    let long = |at: usize| u64::from_le_bytes(fields[at..at + 8].try_into().unwrap());
    let payload = header.end..header.end + short(8) as usize;
    let stored = bytes.get(payload.clone())?;
    let is_intact =
        short(0) == crc32c_append(seed, &fields[4..]) && short(4) == crc32c_append(seed, stored);
    is_intact.then(|| Frame {
        index: long(16),
        offsets: long(32)..long(32) + u64::from(short(12)),
        header,
        payload,
        write: number_after(&String::from_utf8_lossy(stored), LABEL),
    })
}

/// Returns the number that follows the first occurrence of `prefix`.
pub fn number_after(text: &str, prefix: &str) -> Option<u64> {
    text.split_once(prefix)?.1.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}
