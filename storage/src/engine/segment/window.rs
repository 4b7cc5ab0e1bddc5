//! A buffered forward reader for a file. Small frames do not cost one system call each, and large
//! payloads that are skipped are not read.

use super::frame::{to_u64, to_usize};
use crate::disk::DiskFile;
use std::io;

/// The read size when a request skips past the end of the buffer.
const SKIP_READ_BYTES: usize = 4 << 10;

pub(super) struct ReadAheadBuffer<'a> {
    file: &'a dyn DiskFile,
    /// The read-ahead size for sequential requests.
    read_ahead: usize,
    position: u64,
    bytes: Vec<u8>,
}

impl<'a> ReadAheadBuffer<'a> {
    pub(super) fn new(file: &'a dyn DiskFile, read_ahead: usize) -> Self {
        Self { file, read_ahead, position: 0, bytes: Vec::new() }
    }

    /// Returns `len` bytes starting at `position`, or fewer at the end of the file.
    pub(super) fn bytes(&mut self, position: u64, len: usize) -> io::Result<&[u8]> {
        let end = self.position + to_u64(self.bytes.len());
        if position < self.position || position + to_u64(len) > end {
            let skips = !self.bytes.is_empty() && position > end;
            let read_len = len.max(if skips { SKIP_READ_BYTES } else { self.read_ahead });
            self.bytes.resize(read_len, 0);
            let read = self.file.read_at(position, &mut self.bytes)?;
            self.bytes.truncate(read);
            self.position = position;
        }
        let start = to_usize(position - self.position);
        let stop = self.bytes.len().min(start + len);
        Ok(self.bytes.get(start..stop).unwrap_or_default())
    }
}
