//! Checks sled's data file before sled opens it, because sled erases all that follows damage.
//!
//! ```text
//!   segment  crc u32 │ position in the log u64 │ durable position u64 │ message │ message │ …
//!   message  crc u32 │ kind u8 │ body bytes │ segment number │ page (varints) │ body
//! ```
//!
//! This is the format of sled 0.34.7. A reused segment ends with messages of an earlier number.

use crate::bit_flip;
use crate::database::DATA_FILE;
use crate::disk::platform::sync_data;
use std::fs::{self, File};
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

const SEGMENT_BYTES: u64 = 512 << 10;
const SEGMENT_HEADER_BYTES: usize = 20;
const MESSAGE_HEADER_BYTES_MAX: usize = 32;
/// The kind of the message that pads a segment to its end.
const PADDING: u8 = 2;
/// A longer torn message resembles a flipped bit too often, unless an intact message follows it.
const UNCONFIRMED_BYTES_MAX: usize = 512;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Checked {
    /// Whether a flipped bit was corrected in place.
    pub(crate) is_corrected: bool,
    /// Whether a durable segment has lost its header. sled skips it as if it were free.
    pub(crate) has_skipped_segment: bool,
}

/// Checks the database in `dir`, which must not be open.
pub(crate) fn check(dir: &Path) -> io::Result<Checked> {
    let mut checked = Checked::default();
    let file = match File::options().read(true).write(true).open(dir.join(DATA_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(checked),
        opened => opened?,
    };
    let mut headerless = Vec::new();
    let mut durable = 0;
    let mut segment = Vec::new();
    for start in (0..file.metadata()?.len().div_ceil(SEGMENT_BYTES)).map(|it| it * SEGMENT_BYTES) {
        segment.clear();
        (&file).take(SEGMENT_BYTES).read_to_end(&mut segment)?;
        if correct_segment(&mut segment) {
            file.write_all_at(&segment, start)?;
            sync_data(&file)?;
            checked.is_corrected = true;
        }
        match segment_header(&segment) {
            Some((_, durable_number)) => durable = durable.max(durable_number),
            None => headerless.push((start, segment.len())),
        }
    }
    // sled itself erases the headers of free segments, but only of those before its snapshot.
    let replayed = snapshot_segment(dir)?..durable;
    for (start, len) in headerless.into_iter().filter(|_| !replayed.is_empty()) {
        segment.resize(len, 0);
        file.read_exact_at(&mut segment, start)?;
        let mut suffixes = (0..len).filter_map(|at| segment.get(at..));
        checked.has_skipped_segment |= suffixes.any(|it| Message::read(it, &replayed).is_some());
    }
    Ok(checked)
}

/// Returns the number of the segment from which sled replays its log.
fn snapshot_segment(dir: &Path) -> io::Result<u64> {
    let mut position = 0;
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let digits = name.to_str().and_then(|name| name.strip_prefix("snap."));
        position =
            position.max(digits.and_then(|it| u64::from_str_radix(it, 16).ok()).unwrap_or(0));
    }
    Ok(position / SEGMENT_BYTES)
}

/// Returns the number of a segment, and the number below which all segments were durable.
fn segment_header(segment: &[u8]) -> Option<(u64, u64)> {
    let (crc, fields) = segment.get(..SEGMENT_HEADER_BYTES)?.split_first_chunk()?;
    let number = |field: &[u8; 8]| {
        u64::try_from(i64::from_le_bytes(*field) ^ i64::MAX).unwrap_or(0) / SEGMENT_BYTES
    };
    (u32::from_le_bytes(*crc) == !crc32fast::hash(fields))
        .then_some((number(fields.first_chunk()?), number(fields.last_chunk()?)))
}

/// Corrects up to one bit in the header and in each message, and returns whether there was any.
fn correct_segment(segment: &mut [u8]) -> bool {
    let has_header = |segment: &[u8]| segment_header(segment).is_some();
    let mut is_corrected = !has_header(segment)
        && bit_flip::correct(segment, 0..SEGMENT_HEADER_BYTES * 8, has_header).is_some();
    let Some((number, _)) = segment_header(segment) else { return false };
    let numbers = number..number + 1;
    let mut position = SEGMENT_HEADER_BYTES;
    while let Some(rest) = segment.get_mut(position..) {
        match Message::read(rest, &numbers) {
            Some(message) if message.kind == PADDING => break,
            Some(message) => position += message.body.end,
            None if correct_message(rest, &numbers) => is_corrected = true,
            None => break,
        }
    }
    is_corrected
}

fn correct_message(bytes: &mut [u8], numbers: &Range<u64>) -> bool {
    let located = Message::parse(bytes, numbers).and_then(|Message { body, mismatch, .. }| {
        Some(body.start * 8 + bit_flip::locate(bit_flip::IEEE, body.end - 4, mismatch)?)
    });
    let is_valid = |bytes: &[u8]| {
        Message::read(bytes, numbers).is_some_and(|Message { body, .. }| {
            let rest = bytes.get(body.end..).unwrap_or_default();
            body.len() <= UNCONFIRMED_BYTES_MAX
                || rest.len() < MESSAGE_HEADER_BYTES_MAX
                || Message::read(rest, numbers).is_some()
        })
    };
    let bits = located.into_iter().chain(0..MESSAGE_HEADER_BYTES_MAX * 8);
    bit_flip::correct(bytes, bits, is_valid).is_some()
}

struct Message {
    kind: u8,
    body: Range<usize>,
    /// The stored checksum XOR the computed one.
    mismatch: u32,
}

impl Message {
    /// Returns the message at the start of `bytes`, if it is intact and of one of these segments.
    fn read(bytes: &[u8], numbers: &Range<u64>) -> Option<Self> {
        Self::parse(bytes, numbers).filter(|message| message.mismatch == 0)
    }

    fn parse(bytes: &[u8], numbers: &Range<u64>) -> Option<Self> {
        let (crc, rest) = bytes.split_first_chunk()?;
        let (kind, mut rest) = rest.split_first().filter(|(kind, _)| (1..=11).contains(*kind))?;
        let len = usize::try_from(varint(&mut rest)?).ok()?;
        varint(&mut rest).filter(|number| numbers.contains(number))?;
        varint(&mut rest)?;
        let start = bytes.len() - rest.len();
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(rest.get(..len)?);
        hasher.update(bytes.get(4..start)?);
        let mismatch = u32::from_le_bytes(*crc) ^ !hasher.finalize();
        Some(Self { kind: *kind, body: start..start + len, mismatch })
    }
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut next = || bytes.split_off_first().copied().map(u64::from);
    match next()? {
        first @ 0..=240 => Some(first),
        first @ 241..=248 => Some(240 + 256 * (first - 241) + next()?),
        249 => Some(2288 + 256 * next()? + next()?),
        first => (0..first - 247).map(|byte| Some(next()? << (8 * byte))).sum(),
    }
}
