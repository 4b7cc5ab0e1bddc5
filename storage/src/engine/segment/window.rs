//! A buffered forward reader for a file. Small frames do not cost one system call each, and large payloads that are
//! skipped are not read.

use super::frame::{in_memory, length};
use crate::disk::DiskFile;
use std::io;

/// The read size when a request skips past the end of the buffer.
const SKIPPING_BYTES: usize = 4 << 10;

pub(super) struct ReadAheadBuffer<'a> {
    file: &'a dyn DiskFile,
    /// The read-ahead size for sequential requests.
    ahead: usize,
    at: u64,
    bytes: Vec<u8>,
}

impl<'a> ReadAheadBuffer<'a> {
    pub(super) fn new(file: &'a dyn DiskFile, ahead: usize) -> Self {
        Self { file, ahead, at: 0, bytes: Vec::new() }
    }

    /// Returns `len` bytes starting at `at`, or fewer at the end of the file.
    pub(super) fn bytes(&mut self, at: u64, len: usize) -> io::Result<&[u8]> {
        let end = self.at + length(self.bytes.len());
        if at < self.at || at + length(len) > end {
            let skips = !self.bytes.is_empty() && at > end;
            let wanted = len.max(if skips { SKIPPING_BYTES } else { self.ahead });
            self.bytes.resize(wanted, 0);
            let read = self.file.read_at(at, &mut self.bytes)?;
            self.bytes.truncate(read);
            self.at = at;
        }
        let start = in_memory(at - self.at);
        let stop = self.bytes.len().min(start + len);
        Ok(self.bytes.get(start..stop).unwrap_or_default())
    }
}
