//! A streaming history reader that holds one line in memory.
//!
//! | the last line | tail |
//! |---|---|
//! | ends with a newline and is an event | [`Tail::Whole`] |
//! | has no newline, or its JSON is incomplete | [`Tail::Torn`]: reported and skipped |
//!
//! A malformed earlier line is an error that names the line number, because a [`Writer`] cannot
//! have produced it.
//!
//! [`Writer`]: super::Writer

use std::io::{self, BufRead};

use super::line::{Entry, from_line};
use super::{Event, Header};

/// The maximum length of a line. A longer line indicates that the file is not a history.
const LINE_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The state of a history's last line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tail {
    /// The last line is complete.
    #[default]
    Whole,
    /// The last line is incomplete, because the run was interrupted while writing it.
    Torn {
        /// The number of bytes skipped.
        bytes: u64,
    },
}

/// An error while reading a history.
#[derive(Debug, thiserror::Error)]
pub enum ReaderError {
    /// The file cannot be read.
    #[error("line {line}: {source}")]
    Io {
        /// The line number, counted from 1.
        line: u64,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A line before the last one cannot be parsed.
    #[error("line {line}: {source}")]
    Line {
        /// The line number, counted from 1.
        line: u64,
        /// The JSON parse error.
        source: serde_json::Error,
    },
    /// The header specifies an unsupported format version.
    #[error("this history has format version {0}, but this program reads version {max}", max = super::header::FORMAT_VERSION)]
    Format(u32),
    /// The event indices or times are out of order.
    #[error("line {line}: event {index} at {time} ns follows event {last_index} at {last_time} ns")]
    Order {
        /// The line number, counted from 1.
        line: u64,
        /// This event's index.
        index: u64,
        /// This event's time.
        time: u64,
        /// The previous event's index.
        last_index: u64,
        /// The previous event's time.
        last_time: u64,
    },
    /// A line exceeds the length limit.
    #[error("line {line} is longer than {LINE_BYTES_MAX} bytes")]
    Long {
        /// The line number, counted from 1.
        line: u64,
    },
}

/// An iterator over a history's events.
pub struct Reader<R> {
    input: R,
    header: Header,
    buffer: Vec<u8>,
    line: u64,
    last: Option<(u64, u64)>,
    tail: Tail,
    done: bool,
}

impl<R: BufRead> Reader<R> {
    /// Reads the header.
    pub fn open(input: R) -> Result<Reader<R>, ReaderError> {
        let mut reader = Reader {
            input,
            header: Header::default(),
            buffer: Vec::new(),
            line: 0,
            last: None,
            tail: Tail::Whole,
            done: false,
        };
        reader.read_line()?;
        reader.header = serde_json::from_slice(&reader.buffer)
            .map_err(|source| ReaderError::Line { line: 1, source })?;
        if reader.header.history != super::header::FORMAT_VERSION {
            return Err(ReaderError::Format(reader.header.history));
        }
        Ok(reader)
    }

    /// Returns the history's header.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the state of the last line. It is `Whole` until the end of the file has been read.
    pub fn tail(&self) -> Tail {
        self.tail
    }

    /// Reads one line into the buffer. Returns `false` at the end of the file.
    fn read_line(&mut self) -> Result<bool, ReaderError> {
        self.buffer.clear();
        self.line += 1;
        let line = self.line;
        let read = io::Read::take(&mut self.input, LINE_BYTES_MAX)
            .read_until(b'\n', &mut self.buffer)
            .map_err(|source| ReaderError::Io { line, source })?;
        if u64::try_from(read).is_ok_and(|read| read == LINE_BYTES_MAX) {
            return Err(ReaderError::Long { line });
        }
        Ok(read > 0)
    }

    fn mark_torn(&mut self) -> Option<Result<Entry, ReaderError>> {
        self.done = true;
        self.tail = Tail::Torn { bytes: u64::try_from(self.buffer.len()).unwrap_or(u64::MAX) };
        None
    }

    fn at_end(&mut self) -> bool {
        self.input.fill_buf().is_ok_and(<[u8]>::is_empty)
    }

    /// Returns the next event or note.
    pub(crate) fn next_entry(&mut self) -> Option<Result<Entry, ReaderError>> {
        if self.done {
            return None;
        }
        match self.read_line() {
            Ok(true) => {}
            Ok(false) => {
                self.done = true;
                return None;
            }
            Err(error) => {
                self.done = true;
                return Some(Err(error));
            }
        }
        // A line without its newline may be a truncated prefix that still parses, as `1` is of
        // `12`.
        if self.buffer.last() != Some(&b'\n') {
            return self.mark_torn();
        }
        let parsed =
            std::str::from_utf8(&self.buffer).map_err(serde::de::Error::custom).and_then(from_line);
        let entry = match parsed {
            Ok(entry) => entry,
            // After a power loss, the last line may have the right length but the wrong contents.
            Err(_) if self.at_end() => return self.mark_torn(),
            Err(source) => {
                self.done = true;
                return Some(Err(ReaderError::Line { line: self.line, source }));
            }
        };
        let (Entry::Event(Event { index, time, .. }) | Entry::Note { index, time, .. }) = entry;
        let line = self.line;
        let out_of_order =
            self.last.filter(|(last, previous_time)| index <= *last || time < *previous_time);
        if let Some((last_index, last_time)) = out_of_order {
            self.done = true;
            return Some(Err(ReaderError::Order { line, index, time, last_index, last_time }));
        }
        self.last = Some((index, time));
        Some(Ok(entry))
    }
}

impl<R: BufRead> Iterator for Reader<R> {
    type Item = Result<Event, ReaderError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.next_entry()? {
                Ok(Entry::Event(event)) => return Some(Ok(event)),
                Ok(Entry::Note { .. }) => {}
                Err(error) => return Some(Err(error)),
            }
        }
    }
}
