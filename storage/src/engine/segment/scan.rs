//! Scans a segment that was open when the node stopped, frame by frame. The `recovery` module decides what to do with
//! the result.

use super::extent::Extent;
use super::frame::{
    ALIGN_BYTES, ChecksumSeed, FrameHeader, FrameHeaderError, HEAD_BYTES, in_memory, length,
};
use super::recovery::{ScanObservations, ScanStopReason};
use super::window::ReadAheadBuffer;
use crate::disk::DiskFile;
use crate::engine::Known;
use crate::{Header, Index, planted};
use std::io;

/// The read buffer size of a scan.
const SCAN_BYTES: usize = 1 << 20;

/// The intact frames of a file, and a description of what follows them.
pub(super) struct Scan {
    pub(super) headers: Vec<Header>,
    pub(super) extent: Extent,
    /// The position of the first frame that no durability claim covers.
    pub(super) unclaimed_at: u64,
    pub(super) seen: ScanObservations,
}

/// Scans a file whose first entry is `first`. `known` supplies the base offset and the caller's durability claim.
pub(super) fn scan(
    file: &dyn DiskFile,
    seed: ChecksumSeed,
    first: Index,
    known: Known,
) -> io::Result<Scan> {
    let (mut window, file_bytes) = (ReadAheadBuffer::new(file, SCAN_BYTES), file.len()?);
    let (mut headers, mut ends) = (Vec::new(), Vec::new());
    let mut extent = Extent::empty(first);
    let mut claim = known.durable;
    let mut next_offset = known.base_offset;
    let (stop, stopped_head) = loop {
        match next_frame(&mut window, seed, &extent, file_bytes)? {
            Ok(head) if head.header.base_offset != next_offset => {
                break (ScanStopReason::Offset, Some(head));
            }
            Ok(head) => {
                claim = claim.max(head.durable);
                next_offset = head.header.next_offset();
                headers.push(head.header);
                extent.push(head.frame_bytes());
                ends.push(extent.end);
            }
            Err(stopped) => break stopped,
        }
    };
    claim = claim.max(stopped_head.and_then(|head| head.durable));
    let later = search(file, seed, extent.end + ALIGN_BYTES)?;
    claim = claim.max(later.and_then(|later| later.claim));
    let claimed = claim.map_or(0, |claim| claim.next().get().saturating_sub(first.get()));
    let unclaimed_at = match in_memory(claimed).checked_sub(1) {
        None => Extent::empty(first).end,
        Some(last) => ends.get(last).copied().unwrap_or(extent.end),
    };
    let observed =
        ScanObservations { first, missing: extent.next, stop, later: later.is_some(), claim };
    Ok(Scan { headers, extent, unclaimed_at, seen: observed })
}

/// Reads the frame at the end of the extent. If there is no valid frame, returns the reason, with the frame header if
/// that is valid.
fn next_frame(
    window: &mut ReadAheadBuffer<'_>,
    seed: ChecksumSeed,
    extent: &Extent,
    file_bytes: u64,
) -> io::Result<Result<FrameHeader, (ScanStopReason, Option<FrameHeader>)>> {
    let at = extent.end;
    let bytes = window.bytes(at, HEAD_BYTES)?;
    if bytes.len() < HEAD_BYTES {
        return Ok(Err((ScanStopReason::End, None)));
    }
    let head = match FrameHeader::decode(bytes, seed) {
        Ok(head) => head,
        Err(FrameHeaderError::Zero) => return Ok(Err((ScanStopReason::Zero, None))),
        Err(FrameHeaderError::Crc) => return Ok(Err((ScanStopReason::Head, None))),
    };
    if head.header.position.index != extent.next {
        return Ok(Err((ScanStopReason::Gap, Some(head))));
    }
    let len = in_memory(head.frame_bytes());
    // A header can declare up to 4 GiB, so never allocate for bytes that the file does not contain.
    let is_there = at + length(len) <= file_bytes;
    let frame = if is_there { window.bytes(at, len)? } else { &[] };
    if frame.len() < len {
        return Ok(Err((ScanStopReason::Length, Some(head))));
    }
    let payload_len = in_memory(u64::from(head.header.payload_len));
    let payload = frame.get(HEAD_BYTES..HEAD_BYTES + payload_len).unwrap_or_default();
    if !planted!(ChecksumUnchecked) && seed.checksum(payload) != head.payload_crc {
        return Ok(Err((ScanStopReason::Payload, Some(head))));
    }
    Ok(Ok(head))
}

/// Evidence of valid frame headers after the position where the scan stopped, with their highest claim.
#[derive(Clone, Copy)]
struct FramesAfterStop {
    claim: Option<Index>,
}

/// Searches every aligned position from `from` to the end of the file for valid frame headers, skipping holes.
fn search(
    file: &dyn DiskFile,
    seed: ChecksumSeed,
    from: u64,
) -> io::Result<Option<FramesAfterStop>> {
    let mut later: Option<FramesAfterStop> = None;
    let mut buffer = vec![0; SCAN_BYTES];
    let mut at = from;
    while let Some(data) = file.next_data(at)? {
        // The data may start in the middle of a frame header, so step back to where that header could begin.
        at = at.max(data.saturating_sub(length(HEAD_BYTES)).next_multiple_of(ALIGN_BYTES));
        let read = file.read_at(at, &mut buffer)?;
        let bytes = buffer.get(..read).unwrap_or_default();
        let mut start = 0;
        while let Some(place) = bytes.get(start..start + HEAD_BYTES) {
            if FrameHeader::plausible(place)
                && let Ok(head) = FrameHeader::decode(place, seed)
            {
                let claim = later.and_then(|later| later.claim).max(head.durable);
                later = Some(FramesAfterStop { claim });
            }
            start += in_memory(ALIGN_BYTES);
        }
        if read < buffer.len() {
            break;
        }
        at += length(start);
    }
    Ok(later)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, FaultyDisk};
    use crate::{EntryKind, Offset, Position, Term};
    use std::io::IoSlice;
    use std::path::Path;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// A file wrapper that records the size of the largest read.
    struct Watched {
        file: Arc<dyn DiskFile>,
        most: AtomicUsize,
    }

    impl DiskFile for Watched {
        fn write_all_at(&self, at: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
            self.file.write_all_at(at, slices)
        }
        fn read_at(&self, at: u64, buffer: &mut [u8]) -> io::Result<usize> {
            self.most.fetch_max(buffer.len(), Ordering::Relaxed);
            self.file.read_at(at, buffer)
        }
        fn sync_data(&self) -> io::Result<()> {
            self.file.sync_data()
        }
        fn set_len(&self, len: u64) -> io::Result<()> {
            self.file.set_len(len)
        }
        fn allocate(&self, len: u64) -> io::Result<()> {
            self.file.allocate(len)
        }
        fn len(&self) -> io::Result<u64> {
            self.file.len()
        }
        fn next_data(&self, at: u64) -> io::Result<Option<u64>> {
            self.file.next_data(at)
        }
        fn allocated(&self) -> io::Result<u64> {
            self.file.allocated()
        }
    }

    #[test]
    fn a_frame_length_beyond_the_file_size_causes_no_large_allocation() {
        let (seed, first) = (ChecksumSeed::of(1), Index::ZERO);
        let header = Header {
            position: Position::new(Term::new(1), first),
            kind: EntryKind::Command,
            base_offset: Offset::ZERO,
            record_count: 0,
            max_timestamp: -1,
            payload_len: u32::MAX,
        };
        let head = FrameHeader { header, durable: None, payload_crc: 0 }.encode(seed);
        let file = FaultyDisk::new(0).create(Path::new("/segment")).unwrap();
        file.write_all_at(Extent::empty(first).end, &mut [IoSlice::new(&head)]).unwrap();
        let file = Watched { file, most: AtomicUsize::new(0) };
        let known = Known { base_offset: Offset::ZERO, durable: None };
        let stopped = scan(&file, seed, first, known).unwrap().seen;
        assert_eq!((stopped.stop, stopped.missing), (ScanStopReason::Length, first));
        assert!(file.most.into_inner() <= SCAN_BYTES);
    }
}
