//! Reads the rows of every intact message in a data file that sled cannot read completely.
//!
//! A page is stored as a whole from time to time, with single changes in between. Its keys omit
//! their common prefix. The file does not name the tree of a page.

use super::{Message, SEGMENT_BYTES, SEGMENT_HEADER_BYTES, segment_number, varint};
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

const WHOLE_PAGE: u8 = 8;
const CHANGE: u8 = 10;

pub(crate) enum Write<'a> {
    /// All rows with keys from `low` to before `high`, which is empty for the last leaf.
    Leaf { low: &'a [u8], high: &'a [u8], rows: Vec<(Vec<u8>, &'a [u8])> },
    /// A new value, or a deletion.
    Row(Vec<u8>, Option<&'a [u8]>),
}

/// Passes the intact writes to `apply`, oldest first.
pub(crate) fn replay(
    path: &Path,
    mut apply: impl FnMut(Write<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let file = File::open(path)?;
    let read = |place: u64| {
        let mut segment = Vec::new();
        (&file).seek(SeekFrom::Start(place * SEGMENT_BYTES))?;
        (&file).take(SEGMENT_BYTES).read_to_end(&mut segment).map(|_| segment)
    };
    let mut order = Vec::new();
    for place in 0..file.metadata()?.len().div_ceil(SEGMENT_BYTES) {
        order.extend(number_of(&read(place)?).map(|number| (number, place)));
    }
    // sled reuses segments, so their order in the file is not the order of the writes.
    order.sort_unstable();
    let mut prefixes: HashMap<u64, Vec<u8>> = HashMap::new();
    for (number, place) in order {
        let segment = read(place)?;
        let mut rest = segment.get(SEGMENT_HEADER_BYTES..).unwrap_or_default();
        while let Some(message) = Message::find(&mut rest, Some(number)) {
            let body = rest.get(message.body.clone()).unwrap_or_default();
            rest = rest.get(message.body.end..).unwrap_or_default();
            let prefix = prefixes.entry(message.page).or_default();
            let write = match message.kind {
                WHOLE_PAGE => decode_leaf(body, prefix),
                CHANGE => decode_change(body, prefix),
                _ => None,
            };
            write.map(&mut apply).transpose()?;
        }
    }
    Ok(())
}

fn number_of(mut segment: &[u8]) -> Option<u64> {
    segment_number(segment).or_else(|| Some(Message::find(&mut segment, None)?.number))
}

fn decode_leaf<'a>(mut body: &'a [u8], prefix: &mut Vec<u8>) -> Option<Write<'a>> {
    // The next page, and the state of a merge.
    varint(&mut body)?;
    varint(&mut body)?;
    body.split_off_first()?;
    let prefix_len = usize::from(*body.split_off_first()?);
    let (low, high) = (field(&mut body)?, field(&mut body)?);
    low.get(..prefix_len)?.clone_into(prefix);
    // Only a leaf, which has tag 0, holds rows.
    body = body.strip_prefix(&[0])?;
    let keys: Option<Vec<_>> = (0..varint(&mut body)?).map(|_| field(&mut body)).collect();
    let rows = keys?.into_iter().map(|key| Some(([&prefix[..], key].concat(), field(&mut body)?)));
    Some(Write::Leaf { low, high, rows: rows.collect::<Option<_>>()? })
}

fn decode_change<'a>(body: &'a [u8], prefix: &[u8]) -> Option<Write<'a>> {
    let (kind, mut body) = body.split_first().filter(|(kind, _)| **kind <= 1)?;
    let key = [prefix, field(&mut body)?].concat();
    Some(Write::Row(key, if *kind == 0 { Some(field(&mut body)?) } else { None }))
}

fn field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(varint(bytes)?).ok()?;
    bytes.split_off(..len)
}
