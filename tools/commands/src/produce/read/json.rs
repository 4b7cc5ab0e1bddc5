//! Splits JSON into values, however it is laid out. If the input consists of arrays, their elements
//! are the values.
//!
//! Only one value is in memory at a time. It loses its whitespace, and keeps the order of its
//! fields and the digits of its numbers.
//!
//! A value that ends within the read buffer is parsed there as a slice. Any other is parsed again
//! from a reader, which is several times slower, but neither waits for input after the value or a
//! mistake, nor starts over with each read.

use super::stream::{PEEK_BYTES_MAX, Stream};
use super::{ITEM_BYTES_MAX, Sink, Unit, invalid, marks, too_large};
use crate::produce::input;
use cli::failure::Failure;
use protocol::canonical;
use serde::de::{IgnoredAny, Visitor};
use serde::{Deserialize as _, Deserializer as _};
use serde_json::Deserializer;
use serde_json::value::RawValue;
use std::fmt;
use std::io::{self, BufRead as _, BufReader, Read};

/// Returns whether `start` begins with an array or object that is valid as far as it goes.
pub(super) fn is_json(start: &[u8]) -> bool {
    let first = Deserializer::from_slice(start).into_iter::<IgnoredAny>().next();
    matches!(start.trim_ascii_start().first(), Some(b'[' | b'{'))
        && first.is_some_and(|first| first.err().is_none_or(|error| error.is_eof()))
}

/// Returns whether `start` begins with an array or object that continues past its first line.
///
/// Two valid lines are enough. A later mistake, such as a trailing comma, is then an error instead
/// of a reason to send the document line by line.
pub(super) fn spans_lines(start: &[u8]) -> bool {
    let mut lines = start.trim_ascii_start().split_inclusive(|byte| *byte == b'\n');
    let Some(first) = lines.next().filter(|line| line.ends_with(b"\n")) else { return false };
    serde_json::from_slice::<IgnoredAny>(first).is_err_and(|error| error.is_eof())
        && is_json(&[first, lines.next().unwrap_or_default()].concat())
}

/// Returns whether a line is a complete array with at least one element.
pub(super) fn is_array(line: &[u8]) -> bool {
    line.starts_with(b"[")
        && serde_json::from_slice::<Vec<IgnoredAny>>(line).is_ok_and(|all| !all.is_empty())
}

/// Returns whether the input is an array, or otherwise cannot be one object per line.
pub(super) fn is_document(stream: &mut Stream) -> io::Result<bool> {
    let start = stream.peek(|start| start.trim_ascii_start().contains(&b'\n'))?;
    Ok(start.trim_ascii_start().starts_with(b"[") || spans_lines(start))
}

/// Reads all values.
pub(super) fn read(stream: Stream, sink: &Sink) -> Result<(), Failure> {
    let mut stream = stream.convert(marks::remove_from_json());
    sink.chunk.borrow_mut().unit = Unit::Element;
    let start = stream.peek(|start| !start.trim_ascii_start().is_empty());
    let start = start.map_err(|error| sink.failure(&error))?.trim_ascii_start();
    let has_arrays = start.starts_with(b"[");
    let first_line = start.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let hint = input::csv_hint(first_line).unwrap_or("--input text sends each line as it is");

    let mut parser = Parser::new(sink.feed(stream));
    let Err(problem) = parser.read_values(has_arrays, sink) else { return Ok(()) };
    let name = sink.name.display();
    let number = parser.count + 1;
    Err(match problem {
        Problem::Io(error) => sink.failure(&error),
        Problem::Stopped(failure) => failure,
        Problem::Truncated(reason) => {
            invalid(format!("{name} is truncated at element {number}: {reason}"))
        }
        Problem::Invalid(reason) => {
            let failure =
                invalid(format!("{name} is not valid JSON at element {number}: {reason}"));
            if number == 1 { failure.hint(hint) } else { failure }
        }
    })
}

/// Why parsing ended early.
enum Problem {
    Io(io::Error),
    /// The sink takes no more values.
    Stopped(Failure),
    Truncated(String),
    Invalid(String),
}

impl From<io::Error> for Problem {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl Problem {
    /// Converts the error of a deserializer that began to read at `start`.
    fn from_json(error: serde_json::Error, start: Position) -> Self {
        if error.is_io() {
            return Self::Io(error.into());
        }
        let within = Position { line: error.line(), column: error.column() };
        let position = if within.line > 1 {
            Position { line: start.line + within.line - 1, column: within.column }
        } else {
            Position { line: start.line, column: start.column + within.column }
        };
        // `serde_json` has no accessor for a message without its position.
        let text = error.to_string();
        let suffix = format!(" at {within}");
        let reason = format!("{} at {position}", text.strip_suffix(&suffix).unwrap_or(&text));
        if error.is_eof() { Self::Truncated(reason) } else { Self::Invalid(reason) }
    }
}

/// A place in the input, as `serde_json` counts it.
#[derive(Clone, Copy)]
struct Position {
    /// Starts at 1.
    line: usize,
    /// The number of bytes that have been read from the line.
    column: usize,
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} column {}", self.line, self.column)
    }
}

/// Finds the values, and the punctuation of the arrays around them.
struct Parser<R> {
    reader: BufReader<R>,
    /// The end of the consumed input.
    position: Position,
    /// The number of values that have been passed to the sink.
    count: u64,
    /// The number of bytes that have been consumed since the last value.
    bytes: usize,
}

impl<R: Read> Parser<R> {
    fn new(reader: R) -> Self {
        let reader = BufReader::with_capacity(PEEK_BYTES_MAX, reader);
        Self { reader, position: Position { line: 1, column: 0 }, count: 0, bytes: 0 }
    }

    fn read_values(&mut self, has_arrays: bool, sink: &Sink) -> Result<(), Problem> {
        while let Some(byte) = self.next_token()? {
            if !has_arrays {
                self.read_value(sink)?;
            } else if byte == b'[' {
                self.consume(1);
                self.read_elements(sink)?;
            } else {
                let start = self.position;
                let mut json = Deserializer::from_reader(Lookahead { parser: self, taken: 0 });
                let error = json.deserialize_seq(AnotherArray).expect_err("it is not an array");
                return Err(Problem::from_json(error, start));
            }
        }
        Ok(())
    }

    /// Reads the rest of an array, after its opening bracket.
    fn read_elements(&mut self, sink: &Sink) -> Result<(), Problem> {
        let mut is_first = true;
        loop {
            match self.next_token()? {
                None => {
                    let reason = format!("EOF while parsing a list at {}", self.position);
                    return Err(Problem::Truncated(reason));
                }
                Some(b']') => {
                    self.consume(1);
                    return Ok(());
                }
                Some(_) if is_first => is_first = false,
                Some(b',') => {
                    self.consume(1);
                    if self.next_token()? == Some(b']') {
                        return Err(self.reject_token("trailing comma"));
                    }
                }
                Some(_) => return Err(self.reject_token("expected `,` or `]`")),
            }
            self.read_value(sink)?;
        }
    }

    /// Passes a value to the sink. The whitespace before it must have been consumed.
    fn read_value(&mut self, sink: &Sink) -> Result<(), Problem> {
        let number = self.count + 1;
        let buffer = self.reader.buffer();
        let parsed = <&RawValue>::deserialize(&mut Deserializer::from_slice(buffer));
        // A number at the end of the buffer may continue in the next read.
        let unconsumed = if let Ok(value) = parsed
            && value.get().len() < buffer.len()
        {
            push(sink, number, value)?;
            value.get().len()
        } else {
            let (start, bytes_before) = (self.position, self.bytes);
            let mut json = Deserializer::from_reader(Lookahead { parser: self, taken: 0 });
            let parsed = Box::<RawValue>::deserialize(&mut json);
            let value = parsed.map_err(|error| Problem::from_json(error, start))?;
            push(sink, number, &value)?;
            value.get().len().saturating_sub(self.bytes - bytes_before)
        };
        self.consume(unconsumed);
        self.count = number;
        self.bytes = 0;
        Ok(())
    }

    /// Consumes whitespace, and returns the byte after it without consuming that.
    fn next_token(&mut self) -> io::Result<Option<u8>> {
        loop {
            let buffer = self.fill(0)?;
            let is_blank = |byte: &&u8| matches!(**byte, b' ' | b'\t' | b'\r' | b'\n');
            let blanks = buffer.iter().take_while(is_blank).count();
            let token = buffer.get(blanks).copied();
            if blanks == 0 {
                return Ok(token);
            }
            self.consume(blanks);
        }
    }

    /// Returns the problem with the byte that [`Self::next_token`] has found.
    fn reject_token(&self, reason: &str) -> Problem {
        let position = Position { column: self.position.column + 1, ..self.position };
        Problem::Invalid(format!("{reason} at {position}"))
    }

    /// Returns the buffer without its first `taken` bytes, and reads if all of it was consumed.
    /// Fails once a single value exceeds [`ITEM_BYTES_MAX`].
    fn fill(&mut self, taken: usize) -> io::Result<&[u8]> {
        if self.bytes + taken > ITEM_BYTES_MAX {
            return Err(io::Error::other(format!("element {} {}", self.count + 1, too_large())));
        }
        Ok(self.reader.fill_buf()?.get(taken..).unwrap_or_default())
    }

    fn consume(&mut self, len: usize) {
        let consumed = self.reader.buffer().get(..len).unwrap_or_default();
        if let Some(last) = memchr::memrchr(b'\n', consumed) {
            self.position.line += memchr::memchr_iter(b'\n', consumed).count();
            self.position.column = len - last - 1;
        } else {
            self.position.column += len;
        }
        self.bytes += len;
        self.reader.consume(len);
    }
}

fn push(sink: &Sink, number: u64, value: &RawValue) -> Result<(), Problem> {
    let value = canonical::canonicalize(value.get())
        .map_err(|error| Problem::Invalid(error.to_string()))?;
    sink.push(number, value.as_bytes()).map_err(Problem::Stopped)
}

/// Reads a parser's input, but consumes a buffer only to get the next one. The byte that a
/// deserializer reads to find the end of a number therefore stays available.
struct Lookahead<'a, R> {
    parser: &'a mut Parser<R>,
    /// The number of bytes of the buffer that have been read.
    taken: usize,
}

impl<R: Read> Read for Lookahead<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.taken == self.parser.reader.buffer().len() {
            self.parser.consume(self.taken);
            self.taken = 0;
        }
        let mut rest = self.parser.fill(self.taken)?;
        let count = rest.read(buffer)?;
        self.taken += count;
        Ok(count)
    }
}

/// A visitor that produces the type error for a value that is not an array.
struct AnotherArray;

impl Visitor<'_> for AnotherArray {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("another array")
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Framing, read_all};
    use super::*;
    use std::io::Cursor;

    fn values(text: &str, framing: Framing) -> (Vec<String>, String) {
        let (items, error) = read_all(Cursor::new(text.to_owned()), framing);
        (items.into_iter().map(|(_, value)| value).collect(), error)
    }

    #[test]
    fn the_layout_of_json_does_not_change_its_values() {
        let expected = [r#"{"b":1.10,"a":["x ]"]}"#, r#"{"b":100000000000000000000001}"#];
        let first = "{\r\n \"b\": 1.10,\r\n \"a\": [\"x ]\"]\r\n}";
        let second = expected[1];
        for text in [
            format!("\u{feff}[\r\n{first},\r\n{second}\r\n]\r\n"),
            format!("\n[{first}, {second}]"),
            format!("[{first}]\n[]\n[{second}]\n"),
            format!("{first}\n{second}\n"),
            format!("\u{feff}{first}\r\n\u{feff}{second}"),
            format!("\u{feff}[{first}]\u{feff}[{second}]"),
        ] {
            for framing in [Framing::Detect, Framing::JsonLines, Framing::JsonValues] {
                let (values, error) = values(&text, framing);
                assert_eq!(
                    (values, error.as_str()),
                    (expected.map(String::from).into(), ""),
                    "{text}"
                );
            }
        }
        assert_eq!(
            values("[1,\"a\",null,[2]]", Framing::JsonValues).0,
            ["1", "\"a\"", "null", "[2]"]
        );
        let marked = "\"\\\"\u{feff}\"";
        assert_eq!(values(marked, Framing::JsonValues).0, [marked], "a string keeps its mark");
        assert_eq!(values(" \n", Framing::JsonValues), (Vec::new(), String::new()));
    }

    #[test]
    fn the_values_before_an_error_are_delivered() {
        for (text, count, expected) in [
            ("[{},\n{},", 2, "test is truncated at element 3"),
            ("[{},\n{]", 1, "at element 2: key must be a string at line 2"),
            ("[{},]", 1, "trailing comma"),
            ("[{}] {}", 1, "expected another array"),
            ("id,name\n1,a", 0, "--input csv"),
        ] {
            let (values, error) = values(text, Framing::JsonValues);
            assert!(values.len() == count && error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn a_document_with_a_mistake_is_not_sent_line_by_line() {
        let (values, error) = values("[\n  {\"a\": 1},\n]\n", Framing::Detect);
        assert_eq!(values, [r#"{"a":1}"#]);
        assert!(error.contains("trailing comma at line 3"), "{error}");
    }

    #[test]
    fn the_size_limit_applies_to_each_value() {
        let (sender, _chunks) = tokio::sync::mpsc::channel(1);
        let sink = Sink { name: "test".into(), sender, chunk: std::cell::RefCell::default() };
        let mut parser = Parser::new(Cursor::new("1 \"abc"));
        assert_eq!(parser.next_token().unwrap(), Some(b'1'));
        parser.bytes = ITEM_BYTES_MAX - 1;
        assert!(parser.read_value(&sink).is_ok());
        assert_eq!(parser.next_token().unwrap(), Some(b'"'));
        assert_eq!(parser.bytes, 1);
        parser.bytes = ITEM_BYTES_MAX - 1;
        let Err(Problem::Io(error)) = parser.read_value(&sink) else { panic!("no limit applied") };
        assert_eq!(error.to_string(), "element 2 exceeds the limit of 64 MiB");
    }

    /// A reader that yields at most the given number of bytes per read.
    struct Pieces(Cursor<String>, usize);

    impl Read for Pieces {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let len = buffer.len().min(self.1);
            self.0.read(&mut buffer[..len])
        }
    }

    fn values_in_pieces(text: &str, size: usize) -> (Vec<String>, String) {
        let (items, error) =
            read_all(Pieces(Cursor::new(text.to_owned()), size), Framing::JsonValues);
        (items.into_iter().map(|(_, value)| value).collect(), error)
    }

    #[test]
    fn values_do_not_depend_on_read_boundaries() {
        let expected = ["123", "-1.5e10", "\"a]\"", "true", "{\"b\":[4]}", "67"];
        for text in [format!("[{}]", expected.join(",")), expected.join(" ")] {
            for size in 1..=text.len() {
                let (values, error) = values_in_pieces(&text, size);
                assert_eq!(values, expected, "{text} in pieces of {size}");
                assert_eq!(error, "", "{text} in pieces of {size}");
            }
        }
    }

    #[test]
    fn an_error_has_its_position_in_the_whole_input() {
        let valid = "[12,\n {\"a\":\n [true]}, \"b\" ]";
        let truncated = (1..valid.len()).map(|len| &valid[..len]);
        let mistaken = ["[1,\n 2 3]", "[1,\n 2, ]", "[,1]", "[1,\n 2, {]", "[1, {\n\"a\" 1}]"];
        for text in truncated.chain(mistaken) {
            let whole = serde_json::from_reader::<_, Vec<Box<RawValue>>>(text.as_bytes());
            let expected = format!(": {};", whole.unwrap_err());
            for size in [1, 3, text.len()] {
                let (_, error) = values_in_pieces(text, size);
                assert!(error.contains(&expected), "{text} in pieces of {size}: {error}");
            }
        }
    }
}
