//! Reads lines from a file or standard input. A line that lies entirely within the buffer is not copied.

use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use std::path::Path;
use tokio::fs::File;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};

/// The size of the read buffer.
const BUFFER_BYTES: usize = 1024 * 1024;
/// The length at which a line is truncated. No topic accepts a record of this size.
const LINE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A source of lines. Call [`Lines::fill`], then [`Lines::next`] until it returns `None`, and repeat.
pub(super) struct Lines {
    reader: BufReader<Box<dyn AsyncRead + Send + Unpin>>,
    /// The name of the source, for error messages.
    name: String,
    /// The size of the source in bytes, if it is a regular file.
    size: Option<u64>,
    /// The start of a line that continues in the next read.
    partial: Vec<u8>,
    /// The number of bytes at the front of the buffer that have already been returned.
    returned_bytes: usize,
    /// Whether `partial` has already been returned.
    partial_returned: bool,
    number: u64,
    position: u64,
}

impl Lines {
    /// Opens a file, or standard input if `path` is `None` or `-`.
    pub(super) async fn open(path: Option<&Path>) -> Result<Self, Failure> {
        let Some(path) = path.filter(|path| *path != Path::new("-")) else {
            return Ok(Self::new(Box::new(tokio::io::stdin()), "standard input".to_owned(), None));
        };
        let failure = |error| Failure::file(path, &error);
        let file = File::open(path).await.map_err(failure)?;
        let metadata = file.metadata().await.map_err(failure)?;
        if metadata.is_dir() {
            return Err(Failure::new(Exit::Failed, format!("{}: is a directory", path.display())));
        }
        // A pipe or a device has no length.
        let size = metadata.is_file().then_some(metadata.len());
        Ok(Self::new(Box::new(file), path.display().to_string(), size))
    }

    fn new(source: Box<dyn AsyncRead + Send + Unpin>, name: String, size: Option<u64>) -> Self {
        Self {
            reader: BufReader::with_capacity(BUFFER_BYTES, source),
            name,
            size,
            partial: Vec::new(),
            returned_bytes: 0,
            partial_returned: false,
            number: 0,
            position: 0,
        }
    }

    /// Returns the size of the source in bytes, if it is a regular file.
    pub(super) fn size(&self) -> Option<u64> {
        self.size
    }

    /// Returns the number of bytes consumed so far.
    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// Waits for more input, and returns `false` at its end. This method is cancel safe.
    pub(super) async fn fill(&mut self) -> Result<bool, Failure> {
        match self.reader.fill_buf().await {
            Ok(bytes) => Ok(!bytes.is_empty()),
            Err(error) => Err(Failure::file(Path::new(&self.name), &error)),
        }
    }

    /// Returns the next complete line and its number, starting at 1. If the buffer has only a partial line, saves it
    /// and returns `None`.
    pub(super) fn next(&mut self) -> Option<(u64, &[u8])> {
        self.discard_returned();
        let Some(end) = self.reader.buffer().iter().position(|&byte| byte == b'\n') else {
            let rest = self.reader.buffer().len();
            self.extend_partial(rest);
            self.consume(rest);
            return None;
        };
        self.number += 1;
        self.returned_bytes = end + 1;
        if self.partial.is_empty() {
            return Some((self.number, self.reader.buffer().get(..end)?));
        }
        self.extend_partial(end);
        self.partial_returned = true;
        Some((self.number, &self.partial))
    }

    /// Returns the final line if it has no line ending. Call this at the end of the input.
    pub(super) fn last(&mut self) -> Option<(u64, &[u8])> {
        self.discard_returned();
        if self.partial.is_empty() {
            return None;
        }
        self.number += 1;
        self.partial_returned = true;
        Some((self.number, &self.partial))
    }

    /// Appends buffered bytes to the partial line. An overlong line is truncated to bound memory; the broker rejects it
    /// anyway.
    fn extend_partial(&mut self, bytes: usize) {
        let capacity = LINE_BYTES_MAX.saturating_sub(self.partial.len());
        let part = self.reader.buffer().get(..bytes.min(capacity)).unwrap_or_default();
        self.partial.extend_from_slice(part);
    }

    fn discard_returned(&mut self) {
        self.consume(self.returned_bytes);
        self.returned_bytes = 0;
        if std::mem::take(&mut self.partial_returned) {
            self.partial.clear();
        }
    }

    fn consume(&mut self, bytes: usize) {
        self.reader.consume(bytes);
        self.position += u64::try_from(bytes).expect("a usize fits in a u64");
    }
}

/// Strips the byte-order mark from the first line, and a trailing `\r` from every line. Rejects UTF-16 input.
pub(super) fn normalize(number: u64, line: &[u8]) -> Result<&[u8], String> {
    let mut line = line;
    if number == 1 {
        if is_utf16(line) {
            return Err(
                "is UTF-16, not UTF-8; convert it with `iconv -f UTF-16 -t UTF-8`".to_owned()
            );
        }
        line = line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line);
    }
    Ok(line.strip_suffix(b"\r").unwrap_or(line))
}

/// Returns whether a file's first line looks like UTF-16: it has a byte-order mark, or every other byte is zero.
fn is_utf16(line: &[u8]) -> bool {
    let has_mark = line.starts_with(&[0xff, 0xfe]) || line.starts_with(&[0xfe, 0xff]);
    let zeros = |start: usize| line.iter().skip(start).step_by(2).all(|byte| *byte == 0);
    let non_zeros = |start: usize| line.iter().skip(start).step_by(2).all(|byte| *byte != 0);
    has_mark || line.len() >= 4 && (zeros(0) && non_zeros(1) || zeros(1) && non_zeros(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read_all(parts: &[&'static str]) -> Vec<(u64, String)> {
        let mut source = chunked_lines(parts);
        let mut lines = Vec::new();
        loop {
            let more = source.fill().await.unwrap();
            while let Some((number, line)) = source.next() {
                lines.push((number, String::from_utf8(line.to_vec()).unwrap()));
            }
            if !more {
                break;
            }
        }
        if let Some((number, line)) = source.last() {
            lines.push((number, String::from_utf8(line.to_vec()).unwrap()));
        }
        lines
    }

    /// Returns a source that yields each part in a separate read.
    fn chunked_lines(parts: &[&'static str]) -> Lines {
        let parts: Vec<_> =
            parts.iter().map(|&part| std::io::Result::Ok(part.as_bytes())).collect();
        let reader = tokio_util::io::StreamReader::new(futures::stream::iter(parts));
        Lines::new(Box::new(reader), "test".to_owned(), None)
    }

    #[test]
    fn bom_and_trailing_cr_are_stripped_and_utf16_is_rejected() {
        assert_eq!(normalize(1, b"\xef\xbb\xbfa\r"), Ok(&b"a"[..]));
        assert_eq!(normalize(2, b"\xef\xbb\xbfa\rb"), Ok(&b"\xef\xbb\xbfa\rb"[..]));
        assert_eq!(
            normalize(1, b"\0a\0"),
            Ok(&b"\0a\0"[..]),
            "binary data is not mistaken for UTF-16"
        );
        for line in [&b"\xff\xfea\0"[..], b"\xfe\xff\0a", b"a\0b\0", b"a\0b\0\r\0", b"\0a\0b\0"] {
            assert!(normalize(1, line).unwrap_err().contains("UTF-16"), "{line:?}");
            assert_eq!(normalize(2, line), Ok(line));
        }
    }

    #[tokio::test]
    async fn lines_are_reassembled_across_read_boundaries() {
        let expected =
            [(1, "one".to_owned()), (2, String::new()), (3, "two".to_owned()), (4, "x".to_owned())];
        for parts in [
            &["one\n\ntwo\nx\n"][..],
            &["one\n\ntwo\nx"],
            &["o", "ne", "\n", "\ntw", "o\nx"],
            &["one\n", "\n", "two\n", "x", "\n"],
        ] {
            assert_eq!(read_all(parts).await, expected, "{parts:?}");
        }
        assert_eq!(read_all(&[]).await, []);
    }
}
