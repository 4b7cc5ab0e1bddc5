//! Reads input of any length from a file or a pipe, in constant memory.
//!
//! A [`Stream`] lets its caller inspect the start of the input, and then add the conversions that
//! the input needs. A line from a pipe is available as soon as its LF arrives.

use super::line_endings::LineEndings;
use super::marks::MARK;
use encoding_rs::{DecoderResult, Encoding, UTF_8};
use flate2::read::MultiGzDecoder;
use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The size of one read, and the amount of input after which [`Stream::peek`] stops waiting for its
/// condition.
pub(super) const PEEK_BYTES_MAX: usize = 1 << 20;

/// The first bytes of a gzip member that uses DEFLATE, the only defined method (RFC 1952 §2.3).
const GZIP_SIGNATURE: &[u8] = b"\x1f\x8b\x08";

/// A file or standard input.
pub(in crate::produce) struct Source {
    reader: Box<dyn Read + Send>,
    size: Option<u64>,
    position: Arc<AtomicU64>,
    has_ended: bool,
}

impl Source {
    /// Opens the file at `path`, or standard input if `path` is `-`.
    pub(in crate::produce) fn open(path: &Path) -> io::Result<Self> {
        let (reader, size): (Box<dyn Read + Send>, _) = if path == Path::new("-") {
            (Box::new(io::stdin()), None)
        } else {
            let file = File::open(path)?;
            let metadata = file.metadata()?;
            if metadata.is_dir() {
                return Err(io::ErrorKind::IsADirectory.into());
            }
            // A pipe or a device has no length.
            (Box::new(file), metadata.is_file().then_some(metadata.len()))
        };
        Ok(Self { reader, size, position: Arc::default(), has_ended: false })
    }

    /// Returns the size in bytes, if the source is a regular file.
    pub(in crate::produce) fn size(&self) -> Option<u64> {
        self.size
    }

    /// Returns a counter of the bytes that have been read.
    pub(super) fn position(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.position)
    }
}

impl Read for Source {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // A terminal reports the end of its input only once, and another read would wait for more.
        if self.has_ended || buffer.is_empty() {
            return Ok(0);
        }
        let count = read_some(&mut self.reader, buffer)?.len();
        self.has_ended = count == 0;
        self.position.fetch_add(count.try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
        Ok(count)
    }
}

/// A reader with lookahead.
pub(super) struct Stream {
    peeked: Cursor<Vec<u8>>,
    rest: Box<dyn Read + Send>,
}

impl Stream {
    /// Wraps a reader.
    pub(super) fn new(reader: impl Read + Send + 'static) -> Self {
        Self { peeked: Cursor::default(), rest: Box::new(reader) }
    }

    /// Returns the next bytes without consuming them. Reads until they satisfy `is_enough`, the
    /// input ends, or there are [`PEEK_BYTES_MAX`] of them.
    pub(super) fn peek(&mut self, is_enough: impl Fn(&[u8]) -> bool) -> io::Result<&[u8]> {
        let consumed = usize::try_from(self.peeked.position()).map_err(io::Error::other)?;
        self.peeked.set_position(0);
        let peeked = self.peeked.get_mut();
        peeked.drain(..consumed);
        let mut buffer = Vec::new();
        while peeked.len() < PEEK_BYTES_MAX && !is_enough(peeked) {
            buffer.resize(PEEK_BYTES_MAX - peeked.len(), 0);
            match read_some(&mut self.rest, &mut buffer)? {
                [] => break,
                bytes => peeked.extend_from_slice(bytes),
            }
        }
        Ok(peeked)
    }

    /// [Peeks](Self::peek) until a line feed has arrived.
    pub(super) fn peek_line(&mut self) -> io::Result<&[u8]> {
        self.peek(|start| start.contains(&b'\n'))
    }

    /// Decompresses the input if it is in gzip format. A read fails if the data is truncated or
    /// corrupt.
    pub(super) fn decompress(mut self) -> io::Result<Self> {
        let start = self.peek(|start| {
            start.len() >= GZIP_SIGNATURE.len() || !GZIP_SIGNATURE.starts_with(start)
        })?;
        Ok(if start.starts_with(GZIP_SIGNATURE) {
            Self::new(Gunzip(MultiGzDecoder::new(self)))
        } else {
            self
        })
    }

    /// Converts the input to UTF-8 without a byte order mark. A mark takes precedence over
    /// `declared`. UTF-8 is not validated.
    pub(super) fn decode(mut self, declared: Option<&'static Encoding>) -> io::Result<Self> {
        let start =
            self.peek(|start| start.len() >= MARK.len() || start.iter().any(u8::is_ascii))?;
        let (encoding, mark_len) =
            Encoding::for_bom(start).unwrap_or((declared.unwrap_or(UTF_8), 0));
        if encoding == encoding_rs::REPLACEMENT && !start.is_empty() {
            let message = "the input has no byte order mark; pass --encoding utf-16le or utf-16be";
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        self.read_exact(&mut vec![0; mark_len])?;
        if encoding == UTF_8 {
            return Ok(self);
        }
        let mut decoder = encoding.new_decoder_without_bom_handling();
        Ok(self.convert(move |input, output| {
            let capacity = decoder.max_utf8_buffer_length_without_replacement(input.len());
            output.resize(capacity.expect("one read cannot overflow a usize"), 0);
            let (result, _, written) =
                decoder.decode_to_utf8_without_replacement(input, output, input.is_empty());
            output.truncate(written);
            (result != DecoderResult::InputEmpty)
                .then(|| format!("the input is not valid {}", encoding.name()))
        }))
    }

    /// Converts CR line endings to LF if the input has no LF. See [`LineEndings`].
    pub(super) fn convert_line_endings(self, has_quotes: bool) -> Self {
        let mut endings = LineEndings::new(has_quotes);
        self.convert(move |input, output| {
            endings.copy(input, output);
            None
        })
    }

    /// Passes the input through `convert`, which receives the bytes of each read and fills an empty
    /// output buffer. Its last call has no input. If it returns a message, reading fails with that
    /// message after the output of the call.
    pub(super) fn convert(
        self,
        convert: impl FnMut(&[u8], &mut Vec<u8>) -> Option<String> + Send + 'static,
    ) -> Self {
        let input = vec![0; PEEK_BYTES_MAX];
        let output = Cursor::default();
        Self::new(Converted { source: self, convert, input, output, end: None })
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.peeked.read(buffer)? {
            0 => self.rest.read(buffer),
            count => Ok(count),
        }
    }
}

/// A gzip decoder whose errors name the cause.
struct Gunzip(MultiGzDecoder<Stream>);

impl Read for Gunzip {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| {
            if error.raw_os_error().is_some() {
                error
            } else if error.kind() == io::ErrorKind::UnexpectedEof {
                invalid("the gzip data is truncated")
            } else {
                invalid(format!("the gzip data is corrupt: {error}"))
            }
        })
    }
}

/// The reader behind [`Stream::convert`].
struct Converted<F> {
    source: Stream,
    convert: F,
    input: Vec<u8>,
    output: Cursor<Vec<u8>>,
    /// How the input ended, which is reported once `output` has been read.
    end: Option<Result<(), String>>,
}

impl<F: FnMut(&[u8], &mut Vec<u8>) -> Option<String>> Read for Converted<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.output.read(buffer)?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            if let Some(end) = self.end.clone() {
                return end.map(|()| 0).map_err(invalid);
            }
            let input = read_some(&mut self.source, &mut self.input)?;
            self.output.set_position(0);
            self.output.get_mut().clear();
            let error = (self.convert)(input, self.output.get_mut());
            self.end = error.map(Err).or(input.is_empty().then_some(Ok(())));
        }
    }
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

/// Reads once, unless a signal interrupts the read, and returns the filled part of `buffer`.
fn read_some<'a>(reader: &mut impl Read, buffer: &'a mut [u8]) -> io::Result<&'a [u8]> {
    loop {
        match reader.read(buffer) {
            Ok(count) => return Ok(buffer.get(..count).unwrap_or_default()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::Compression;
    use flate2::write::GzEncoder;
    use std::io::Write as _;

    /// A reader that yields one byte per read.
    struct Trickle(Cursor<Vec<u8>>);

    impl Read for Trickle {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.read(&mut buffer[..1])
        }
    }

    fn text(bytes: &[u8], declared: Option<&str>) -> io::Result<Vec<u8>> {
        let declared = declared.map(|label| Encoding::for_label(label.as_bytes()).unwrap());
        let stream = Stream::new(Trickle(Cursor::new(bytes.to_vec())));
        let mut text = Vec::new();
        stream
            .decompress()?
            .decode(declared)?
            .convert_line_endings(false)
            .read_to_end(&mut text)?;
        Ok(text)
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn the_text_does_not_depend_on_compression_encoding_or_read_boundaries() {
        let utf16: Vec<u8> = "\u{feff}€\r😀\r".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let members = [gzip("€\n".as_bytes()), gzip("😀\n".as_bytes())].concat();
        for bytes in ["\u{feff}€\n😀\n".into(), gzip(&utf16), utf16, members] {
            assert_eq!(text(&bytes, None).unwrap(), "€\n😀\n".as_bytes(), "{bytes:?}");
        }
        assert_eq!(text(b"\x80\n", Some("windows-1252")).unwrap(), "€\n".as_bytes());
        assert_eq!(text("\u{feff}€".as_bytes(), Some("windows-1252")).unwrap(), "€".as_bytes());
    }

    #[test]
    fn the_start_of_a_signature_or_mark_is_data() {
        for bytes in [&b""[..], b"\x1f", b"\x1f\x8b\x07", b"\xef\xbb", b"a\r\n"] {
            assert_eq!(text(bytes, None).unwrap(), bytes);
        }
    }

    #[test]
    fn damaged_input_is_an_error() {
        let error = |bytes: &[u8]| text(bytes, None).unwrap_err().to_string();
        let mut compressed = gzip(b"a\nb\n");
        for length in GZIP_SIGNATURE.len()..compressed.len() {
            assert_eq!(error(&compressed[..length]), "the gzip data is truncated", "{length}");
        }
        *compressed.last_mut().unwrap() ^= 1;
        assert!(error(&compressed).starts_with("the gzip data is corrupt"));
        assert_eq!(error(b"\xff\xfea\0b"), "the input is not valid UTF-16LE");
    }
}
