//! Splits the input of `ottla produce` into items: lines, JSON values or CSV rows. Each item
//! becomes one record.
//!
//! The decoders and parsers block, so they run on their own thread and hand over [chunks](Chunk) of
//! items.
//!
//! Invariants:
//! - The thread hands over its items before every read, so an item never waits for later input.
//! - The thread reads only while its next chunk has room in the queue, so it is at most one chunk
//!   ahead.
//! - The last chunk says how the input ended. All items before an error are delivered.

mod dialect;
mod json;
mod line_endings;
mod lines;
mod marks;
mod rows;
mod stream;

pub(super) use rows::CsvArgs;
pub(super) use stream::Source;

use cli::exit::Exit;
use cli::failure::Failure;
use cli::record::kcat;
use encoding_rs::Encoding;
use std::cell::RefCell;
use std::io::{self, Read};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use stream::{PEEK_BYTES_MAX, Stream};
use tokio::sync::mpsc;

/// The maximum size of a line, a JSON value or a CSV row. No topic accepts a record of this size.
const ITEM_BYTES_MAX: usize = 64 << 20;
/// The size at which a chunk is handed over before the next read. Rows grow when they become JSON
/// objects.
const CHUNK_BYTES_MAX: usize = 4 * PEEK_BYTES_MAX;

/// The length of the start of the input that may not have a NUL character, as in Git's test for
/// binary files.
const TEXT_CHECK_BYTES: usize = 8000;

/// How the input is split into items.
#[derive(Debug)]
pub(super) enum Framing {
    /// Lines of text, unless the input is JSON that spans several lines.
    Detect,
    /// Lines of text.
    Text,
    /// Bytes between line feeds, without any conversion.
    Binary,
    /// Lines of JSON, unless the input is an array or its values span several lines.
    JsonLines,
    /// JSON values, or the elements of arrays.
    JsonValues,
    /// The rows of a table.
    Csv(CsvArgs),
}

/// What the numbers of items count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Unit {
    /// Lines of the input.
    #[default]
    Line,
    /// JSON values, which may share a line.
    Element,
}

impl Unit {
    /// Returns the noun for messages.
    pub(super) fn noun(self) -> &'static str {
        match self {
            Self::Line => "line",
            Self::Element => "element",
        }
    }
}

/// The items that were read together.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    bytes: Vec<u8>,
    /// The number of each item, and its place in `bytes`.
    items: Vec<(u64, Range<usize>)>,
    /// What the numbers count.
    pub(super) unit: Unit,
    /// The header's spelling of `--key-field`, if the header was read with this chunk.
    pub(super) key_column: Option<String>,
    /// Remarks on the input, for the user.
    pub(super) notes: Vec<String>,
    /// How the input ended, if this is the last chunk.
    pub(super) end: Option<Result<(), Failure>>,
}

impl Chunk {
    /// Returns each item with its number, which starts at 1.
    pub(super) fn items(&self) -> impl Iterator<Item = (u64, &[u8])> {
        self.items.iter().filter_map(|(number, at)| Some((*number, self.bytes.get(at.clone())?)))
    }
}

/// The receiving end of the thread that reads the input.
pub(super) struct Reader {
    chunks: mpsc::Receiver<Chunk>,
    position: Arc<AtomicU64>,
}

impl Reader {
    /// Starts reading `source`, which is called `name` in errors.
    ///
    /// The thread is not joined, because a read from a pipe cannot be cancelled. It ends when that
    /// read returns.
    pub(super) fn start(
        source: Source,
        name: PathBuf,
        framing: Framing,
        encoding: Option<&'static Encoding>,
    ) -> Result<Self, Failure> {
        let (sender, chunks) = mpsc::channel(1);
        let position = source.position();
        let read = move || {
            Sink { name, sender, chunk: RefCell::default() }.read(source, &framing, encoding);
        };
        std::thread::Builder::new().name("produce-input".to_owned()).spawn(read).map_err(
            |error| Failure::new(Exit::Failed, format!("cannot start a thread: {error}")),
        )?;
        Ok(Self { chunks, position })
    }

    /// Waits for the next chunk. This method is cancel safe.
    pub(super) async fn next(&mut self) -> Chunk {
        self.chunks.recv().await.unwrap_or_else(|| {
            let failure = Failure::new(Exit::Failed, "the thread that reads the input has failed");
            Chunk { end: Some(Err(failure)), ..Chunk::default() }
        })
    }

    /// Stops reading, and returns the chunk that was read ahead.
    pub(super) fn stop(&mut self) -> Option<Chunk> {
        self.chunks.close();
        self.chunks.try_recv().ok()
    }

    /// Returns the number of bytes that have been read from the source.
    pub(super) fn position(&self) -> u64 {
        self.position.load(Ordering::Relaxed)
    }
}

/// Collects items into chunks. A parser and the [`Feed`] that it reads from share the sink.
struct Sink {
    name: PathBuf,
    sender: mpsc::Sender<Chunk>,
    chunk: RefCell<Chunk>,
}

impl Sink {
    fn read(
        self,
        source: impl Read + Send + 'static,
        framing: &Framing,
        encoding: Option<&'static Encoding>,
    ) {
        let end = self.split(Stream::new(source), framing, encoding);
        // Sending fails only if the command has already stopped.
        drop(self.sender.blocking_send(Chunk { end: Some(end), ..self.chunk.take() }));
    }

    fn split(
        &self,
        stream: Stream,
        framing: &Framing,
        encoding: Option<&'static Encoding>,
    ) -> Result<(), Failure> {
        let failure = |error| self.failure(&error);
        let mut stream = self.decode(stream, framing, encoding)?;
        match framing {
            Framing::Binary => lines::read(stream, lines::Content::Binary, self),
            Framing::Detect if json::spans_lines(stream.peek_line().map_err(failure)?) => {
                self.note(
                    "the input is JSON that spans several lines, so each value or array element was sent as one \
                     record; pass --input text to send each line instead",
                );
                json::read(stream, self)
            }
            Framing::Detect | Framing::Text => lines::read(stream, lines::Content::Text, self),
            Framing::JsonLines if !json::is_document(&mut stream).map_err(failure)? => {
                lines::read(stream, lines::Content::Json, self)
            }
            Framing::JsonLines | Framing::JsonValues => json::read(stream, self),
            Framing::Csv(args) => rows::read(stream, args, self),
        }
    }

    /// Decompresses the input and converts it to UTF-8. Fails if it is not text.
    fn decode(
        &self,
        stream: Stream,
        framing: &Framing,
        encoding: Option<&'static Encoding>,
    ) -> Result<Stream, Failure> {
        if matches!(framing, Framing::Binary) {
            return Ok(stream);
        }
        let failure = |error| self.failure(&error);
        let decoded = stream.decompress().and_then(|stream| stream.decode(encoding));
        let has_quotes = matches!(framing, Framing::Csv(args) if args.has_quotes());
        let mut stream = decoded.map_err(failure)?.convert_line_endings(has_quotes);
        // Check the buffered input for a wrong encoding before any record is sent.
        let start = stream.peek(|start| !start.is_empty()).map_err(failure)?;
        let line_at = |offset| 1 + count_lines(start.iter().take(offset));
        if let Some(offset) = start.iter().take(TEXT_CHECK_BYTES).position(|byte| *byte == 0) {
            return Err(not_text(line_at(offset)));
        }
        if !matches!(framing, Framing::Detect | Framing::Text)
            && let Err(error) = str::from_utf8(start)
            && error.error_len().is_some()
            && !kcat::is_envelope(start)
        {
            return Err(not_utf8(line_at(error.valid_up_to())));
        }
        Ok(stream)
    }

    /// Adds an item. Fails if the command has stopped.
    fn push(&self, number: u64, item: &[u8]) -> Result<(), Failure> {
        let mut chunk = self.chunk.borrow_mut();
        let start = chunk.bytes.len();
        chunk.bytes.extend_from_slice(item);
        chunk.items.push((number, start..start + item.len()));
        drop(chunk);
        if start + item.len() >= CHUNK_BYTES_MAX {
            self.flush().map_err(|error| self.failure(&error))?;
        }
        Ok(())
    }

    fn note(&self, note: impl Into<String>) {
        self.chunk.borrow_mut().notes.push(note.into());
    }

    /// Hands over the items so far, and waits until they have been received.
    fn flush(&self) -> io::Result<()> {
        if self.chunk.borrow().items.is_empty() {
            return Ok(());
        }
        let unit = self.chunk.borrow().unit;
        let chunk = self.chunk.replace(Chunk { unit, ..Chunk::default() });
        let is_received = self.sender.blocking_send(chunk).is_ok()
            && futures::executor::block_on(self.sender.reserve()).is_ok();
        if is_received { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
    }

    /// Returns a reader of `stream` that flushes this sink before each read.
    fn feed(&self, stream: Stream) -> Feed<'_> {
        Feed { stream, sink: self }
    }

    fn failure(&self, error: &io::Error) -> Failure {
        Failure::file(&self.name, error)
    }
}

/// See [`Sink::feed`].
struct Feed<'a> {
    stream: Stream,
    sink: &'a Sink,
}

impl Read for Feed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.sink.flush()?;
        self.stream.read(buffer)
    }
}

fn count_lines<'a>(bytes: impl IntoIterator<Item = &'a u8>) -> u64 {
    bytes.into_iter().map(|byte| u64::from(*byte == b'\n')).sum()
}

fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(Exit::Failed, message)
}

fn not_text(line: u64) -> Failure {
    invalid(format!(
        "line {line} has a NUL character, so the input is binary, UTF-32, or UTF-16 without a byte order mark"
    ))
    .hint(
        "unpack an archive, save a spreadsheet as CSV, or pass --encoding utf-16le or utf-16be; --input binary \
         sends the bytes unchanged",
    )
}

fn not_utf8(line: u64) -> Failure {
    invalid(format!("line {line} is not valid UTF-8")).hint(
        "name the encoding with --encoding; Excel on Windows uses windows-1252 for Western European languages",
    )
}

/// Returns the end of the message for an item that exceeds [`ITEM_BYTES_MAX`].
fn too_large() -> String {
    format!("exceeds the limit of {} MiB", ITEM_BYTES_MAX >> 20)
}

/// Returns the numbered items of an input, and the message and hint of the error that ended it.
#[cfg(test)]
fn read_all(source: impl Read + Send + 'static, framing: Framing) -> (Vec<(u64, String)>, String) {
    let (sender, mut chunks) = mpsc::channel(1);
    let sink = Sink { name: "test".into(), sender, chunk: RefCell::default() };
    let thread = std::thread::Builder::new().spawn(move || sink.read(source, &framing, None));
    let mut items = Vec::new();
    let mut error = String::new();
    while let Some(chunk) = chunks.blocking_recv() {
        let text = |item| String::from_utf8_lossy(item).into_owned();
        items.extend(chunk.items().map(|(number, item)| (number, text(item))));
        if let Some(Err(Failure { message, hint, .. })) = chunk.end {
            error = format!("{message}; {}", hint.unwrap_or_default());
        }
    }
    thread.unwrap().join().unwrap();
    (items, error)
}
