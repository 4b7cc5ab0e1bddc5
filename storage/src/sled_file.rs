//! Corrects flipped bits in sled's data file before sled opens it and erases what follows them.
//!
//! ```text
//!   segment  crc u32 │ position in the log u64 │ durable position u64 │ message │ message │ …
//!   message  crc u32 │ kind u8 │ body bytes │ segment number │ page (varints) │ body
//! ```
//!
//! This is the format of sled 0.34.7. A reused segment ends with messages of an earlier number.

mod replay;

pub(crate) use replay::{Write, replay};

use crate::bit_flip;
use crate::database::DATA_FILE;
use crate::disk::platform::sync_data;
use std::fs::File;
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
    pub(crate) is_corrected: bool,
    /// Whether intact messages follow invalid bytes, because of damage or a power cut.
    pub(crate) has_gap: bool,
}

/// Corrects the database in `dir`, which must not be open.
pub(crate) fn correct_bits(dir: &Path) -> io::Result<Checked> {
    let mut checked = Checked::default();
    let file = match File::options().read(true).write(true).open(dir.join(DATA_FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(checked),
        opened => opened?,
    };
    let mut segment = Vec::new();
    for start in
        (0..file.metadata()?.len().div_ceil(SEGMENT_BYTES)).map(|number| number * SEGMENT_BYTES)
    {
        segment.clear();
        (&file).take(SEGMENT_BYTES).read_to_end(&mut segment)?;
        let (is_corrected, end) = correct_segment(&mut segment);
        let mut rest = segment.get(end..).unwrap_or_default();
        checked.has_gap |= Message::find(&mut rest, segment_number(&segment)).is_some();
        if is_corrected {
            file.write_all_at(&segment, start)?;
            sync_data(&file)?;
            checked.is_corrected = true;
        }
    }
    Ok(checked)
}

/// Returns the number of a segment, if its header is intact.
fn segment_number(segment: &[u8]) -> Option<u64> {
    let (crc, fields) = segment.get(..SEGMENT_HEADER_BYTES)?.split_first_chunk()?;
    let position = u64::try_from(i64::from_le_bytes(*fields.first_chunk()?) ^ i64::MAX).ok()?;
    (u32::from_le_bytes(*crc) == !crc32fast::hash(fields)).then_some(position / SEGMENT_BYTES)
}

/// Corrects up to one bit in the header and in each message. Returns whether there was any, and
/// where the consecutive intact messages end.
fn correct_segment(segment: &mut [u8]) -> (bool, usize) {
    let has_header = |segment: &[u8]| segment_number(segment).is_some();
    let mut is_corrected = !has_header(segment)
        && bit_flip::correct(segment, 0..SEGMENT_HEADER_BYTES * 8, has_header).is_some();
    let Some(number) = segment_number(segment) else { return (false, 0) };
    let mut position = SEGMENT_HEADER_BYTES;
    while let Some(rest) = segment.get_mut(position..) {
        match Message::read(rest, number) {
            Some(message) if message.kind == PADDING => return (is_corrected, segment.len()),
            Some(message) => position += message.body.end,
            None if correct_message(rest, number) => is_corrected = true,
            None => break,
        }
    }
    (is_corrected, position)
}

fn correct_message(bytes: &mut [u8], number: u64) -> bool {
    let located =
        Message::parse(bytes, Some(number)).and_then(|Message { body, mismatch, .. }| {
            Some(body.start * 8 + bit_flip::locate(bit_flip::IEEE, body.end - 4, mismatch)?)
        });
    let is_valid = |bytes: &[u8]| {
        Message::read(bytes, number).is_some_and(|Message { body, .. }| {
            let rest = bytes.get(body.end..).unwrap_or_default();
            body.len() <= UNCONFIRMED_BYTES_MAX
                || rest.len() < MESSAGE_HEADER_BYTES_MAX
                || Message::read(rest, number).is_some()
        })
    };
    // A flip in the header can change the length or the stored checksum, so each of its bits is
    // tried.
    let bits = located.into_iter().chain(0..MESSAGE_HEADER_BYTES_MAX * 8);
    bit_flip::correct(bytes, bits, is_valid).is_some()
}

struct Message {
    kind: u8,
    number: u64,
    page: u64,
    body: Range<usize>,
    /// The stored checksum XOR the computed one.
    mismatch: u32,
}

impl Message {
    /// Returns the message at the start of `bytes`, if it is intact and of this segment.
    fn read(bytes: &[u8], number: u64) -> Option<Self> {
        Self::parse(bytes, Some(number)).filter(|message| message.mismatch == 0)
    }

    /// Advances `bytes` to the next intact message, of any segment if `number` is unknown.
    fn find(bytes: &mut &[u8], number: Option<u64>) -> Option<Self> {
        loop {
            if let Some(message) =
                Self::parse(bytes, number).filter(|message| message.mismatch == 0)
            {
                return Some(message);
            }
            bytes.split_off_first()?;
        }
    }

    fn parse(bytes: &[u8], number: Option<u64>) -> Option<Self> {
        let (crc, rest) = bytes.split_first_chunk()?;
        let (kind, mut rest) = rest.split_first().filter(|(kind, _)| (1..=11).contains(*kind))?;
        let len = usize::try_from(varint(&mut rest)?).ok()?;
        let number = varint(&mut rest).filter(|found| number.is_none_or(|it| it == *found))?;
        let page = varint(&mut rest)?;
        let start = bytes.len() - rest.len();
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(rest.get(..len)?);
        hasher.update(bytes.get(4..start)?);
        let mismatch = u32::from_le_bytes(*crc) ^ !hasher.finalize();
        Some(Self { kind: *kind, number, page, body: start..start + len, mismatch })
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
