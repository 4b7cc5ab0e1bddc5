//! Scans a segment that was open when the node stopped, frame by frame. The `recovery` module
//! decides what to do with the result.

use super::extent::Extent;
use super::frame::{
    ALIGN_BYTES, ChecksumSeed, FRAME_HEADER_BYTES, FrameHeader, FrameHeaderError, to_u64, to_usize,
};
use super::recovery::{ScanObservations, ScanStopReason};
use super::window::ReadAheadBuffer;
use crate::disk::DiskFile;
use crate::engine::KnownSegmentState;
use crate::{Header, Index, planted};
use std::io;

/// The read buffer size of a scan. It is small because a node scans one segment per replica at
/// startup. The allocator reuses each freed buffer for the mostly untouched queues of a Raft core,
/// which keeps all of its pages resident.
const SCAN_BYTES: usize = 32 << 10;

/// The intact frames of a file, and a description of what follows them.
pub(super) struct Scan {
    pub(super) headers: Vec<Header>,
    pub(super) extent: Extent,
    /// The position of the first frame that no durability claim covers.
    pub(super) unclaimed_position: u64,
    pub(super) observations: ScanObservations,
}

/// Scans a file whose first entry is `first`. `known` supplies the base offset and the caller's
/// durability claim.
pub(super) fn scan(
    file: &dyn DiskFile,
    seed: ChecksumSeed,
    first: Index,
    known: KnownSegmentState,
) -> io::Result<Scan> {
    let mut buffer = ReadAheadBuffer::new(file, SCAN_BYTES);
    let file_bytes = file.len()?;
    let mut headers = Vec::new();
    let mut ends = Vec::new();
    let mut extent = Extent::empty(first);
    let mut claim = known.durable;
    let mut next_offset = known.base_offset;
    let (stop, stop_header) = loop {
        match next_frame(&mut buffer, seed, &extent, file_bytes)? {
            Ok(frame) if frame.header.base_offset != next_offset => {
                break (ScanStopReason::Offset, Some(frame));
            }
            Ok(frame) => {
                claim = claim.max(frame.durable);
                next_offset = frame.header.next_offset();
                headers.push(frame.header);
                extent.push(&frame.header);
                ends.push(extent.end.position);
            }
            Err(stopped) => break stopped,
        }
    };
    claim = claim.max(stop_header.and_then(|frame| frame.durable));
    let later = search_later_frames(file, seed, extent.end.position + ALIGN_BYTES)?;
    claim = claim.max(later.and_then(|later| later.claim));
    let claimed = claim.map_or(0, |claim| claim.next().get().saturating_sub(first.get()));
    let unclaimed_position = match to_usize(claimed).checked_sub(1) {
        None => Extent::empty(first).end.position,
        Some(last) => ends.get(last).copied().unwrap_or(extent.end.position),
    };
    let observations = ScanObservations {
        first,
        missing: extent.end.index,
        stop,
        has_later_frames: later.is_some(),
        claim,
    };
    Ok(Scan { headers, extent, unclaimed_position, observations })
}

/// Reads the frame at the end of the extent. If there is no valid frame, returns the reason, with
/// the frame header if that is valid.
fn next_frame(
    buffer: &mut ReadAheadBuffer<'_>,
    seed: ChecksumSeed,
    extent: &Extent,
    file_bytes: u64,
) -> io::Result<Result<FrameHeader, (ScanStopReason, Option<FrameHeader>)>> {
    let position = extent.end.position;
    let bytes = buffer.bytes(position, FRAME_HEADER_BYTES)?;
    if bytes.len() < FRAME_HEADER_BYTES {
        return Ok(Err((ScanStopReason::End, None)));
    }
    let decoded = match FrameHeader::decode(bytes, seed) {
        Ok(decoded) => decoded,
        Err(FrameHeaderError::Zero) => return Ok(Err((ScanStopReason::Zero, None))),
        Err(FrameHeaderError::Crc) => return Ok(Err((ScanStopReason::Header, None))),
    };
    if decoded.header.position.index != extent.end.index {
        return Ok(Err((ScanStopReason::Gap, Some(decoded))));
    }
    let len = to_usize(decoded.frame_bytes());
    // A header can declare up to 4 GiB, so never allocate for bytes that the file does not contain.
    let fits_in_file = position + to_u64(len) <= file_bytes;
    let frame = if fits_in_file { buffer.bytes(position, len)? } else { &[] };
    if frame.len() < len {
        return Ok(Err((ScanStopReason::Length, Some(decoded))));
    }
    let payload_len = to_usize(u64::from(decoded.header.payload_len));
    let payload =
        frame.get(FRAME_HEADER_BYTES..FRAME_HEADER_BYTES + payload_len).unwrap_or_default();
    if planted!(ChecksumUnchecked) {
        return Ok(Ok(decoded));
    }
    if seed.checksum(payload) != decoded.payload_crc {
        return Ok(Err((ScanStopReason::Payload, Some(decoded))));
    }
    Ok(Ok(decoded))
}

/// Evidence of valid frame headers after the position where the scan stopped, with their highest
/// claim.
#[derive(Clone, Copy)]
struct FramesAfterStop {
    claim: Option<Index>,
}

/// Searches every aligned position from `from` to the end of the file for valid frame headers,
/// skipping holes.
fn search_later_frames(
    file: &dyn DiskFile,
    seed: ChecksumSeed,
    from: u64,
) -> io::Result<Option<FramesAfterStop>> {
    let mut later: Option<FramesAfterStop> = None;
    let mut buffer = vec![0; SCAN_BYTES];
    let mut position = from;
    while let Some(data) = file.next_data(position)? {
        // The data may start in the middle of a frame header, so step back to where that header
        // could begin.
        position = position
            .max(data.saturating_sub(to_u64(FRAME_HEADER_BYTES)).next_multiple_of(ALIGN_BYTES));
        let read = file.read_at(position, &mut buffer)?;
        let bytes = buffer.get(..read).unwrap_or_default();
        let mut start = 0;
        while let Some(candidate) = bytes.get(start..start + FRAME_HEADER_BYTES) {
            if FrameHeader::is_plausible(candidate)
                && let Ok(frame) = FrameHeader::decode(candidate, seed)
            {
                let claim = later.and_then(|later| later.claim).max(frame.durable);
                later = Some(FramesAfterStop { claim });
            }
            start += to_usize(ALIGN_BYTES);
        }
        if read < buffer.len() {
            break;
        }
        position += to_u64(start);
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
    struct ReadTrackingFile {
        file: Arc<dyn DiskFile>,
        largest_read: AtomicUsize,
    }

    impl DiskFile for ReadTrackingFile {
        fn write_all_at(&self, offset: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
            self.file.write_all_at(offset, slices)
        }
        fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
            self.largest_read.fetch_max(buffer.len(), Ordering::Relaxed);
            self.file.read_at(offset, buffer)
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
        fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
            self.file.next_data(offset)
        }
        fn allocated(&self) -> io::Result<u64> {
            self.file.allocated()
        }
    }

    #[test]
    fn a_frame_length_beyond_the_file_size_causes_no_large_allocation() {
        let seed = ChecksumSeed::from_salt(1);
        let first = Index::ZERO;
        let header = Header {
            position: Position::new(Term::new(1), first),
            kind: EntryKind::Command,
            base_offset: Offset::ZERO,
            record_count: 0,
            max_timestamp: -1,
            payload_len: u32::MAX,
        };
        let encoded = FrameHeader { header, durable: None, payload_crc: 0 }.encode(seed);
        let file = FaultyDisk::new(0).create(Path::new("/segment")).unwrap();
        file.write_all_at(Extent::empty(first).end.position, &mut [IoSlice::new(&encoded)])
            .unwrap();
        let file = ReadTrackingFile { file, largest_read: AtomicUsize::new(0) };
        let known = KnownSegmentState { base_offset: Offset::ZERO, durable: None };
        let observations = scan(&file, seed, first, known).unwrap().observations;
        assert_eq!((observations.stop, observations.missing), (ScanStopReason::Length, first));
        assert!(file.largest_read.into_inner() <= SCAN_BYTES);
    }
}
