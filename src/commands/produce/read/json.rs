//! Splits JSON into values, however it is laid out. If the input consists of arrays, their elements
//! are the values.
//!
//! Only one value is in memory at a time. It loses its whitespace, and keeps the order of its
//! fields and the digits of its numbers.

use super::stream::{PEEK_BYTES_MAX, Stream};
use super::{ITEM_BYTES_MAX, Sink, Unit, invalid, marks, too_large};
use crate::cli::failure::Failure;
use crate::commands::produce::input;
use protocol::canonical;
use serde::de::{self, IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize as _, Deserializer as _};
use serde_json::Deserializer;
use serde_json::value::RawValue;
use std::cell::Cell;
use std::fmt;
use std::io::{self, BufReader, Read};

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

    let values = Values { sink, count: Cell::new(0), bytes: Cell::new(0) };
    let reader = BufReader::with_capacity(PEEK_BYTES_MAX, sink.feed(stream));
    let mut parser = Deserializer::from_reader(Bounded { reader, values: &values });
    let mut parse = || {
        // `end` fails with a syntax error if another value follows, and does not consume that
        // value.
        while let Err(error) = parser.end() {
            if error.is_io() {
                return Err(error);
            } else if has_arrays {
                parser.deserialize_seq(&values)?;
            } else {
                values.push::<serde_json::Error>(&Box::<RawValue>::deserialize(&mut parser)?)?;
            }
        }
        Ok(())
    };
    parse().map_err(|error| {
        if error.is_io() {
            return sink.failure(&error.into());
        }
        let number = values.count.get() + 1;
        let problem = if error.is_eof() { "is truncated" } else { "is not valid JSON" };
        let failure =
            invalid(format!("{} {problem} at element {number}: {error}", sink.name.display()));
        if number == 1 && !error.is_eof() { failure.hint(hint) } else { failure }
    })
}

/// Passes values to the sink.
struct Values<'a> {
    sink: &'a Sink,
    count: Cell<u64>,
    /// The number of bytes that have been read since the last value.
    bytes: Cell<usize>,
}

impl Values<'_> {
    fn push<E: de::Error>(&self, value: &RawValue) -> Result<(), E> {
        let value = canonical::canonicalize(value.get()).map_err(E::custom)?;
        self.count.set(self.count.get() + 1);
        self.bytes.set(0);
        self.sink.push(self.count.get(), value.as_bytes()).map_err(|it| E::custom(it.message))
    }
}

impl<'de> Visitor<'de> for &Values<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("another array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<(), A::Error> {
        while let Some(element) = array.next_element::<Box<RawValue>>()? {
            self.push::<A::Error>(&element)?;
        }
        Ok(())
    }
}

/// A reader that fails once a single value exceeds [`ITEM_BYTES_MAX`].
struct Bounded<'a, R> {
    reader: R,
    values: &'a Values<'a>,
}

impl<R: Read> Read for Bounded<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Values { count, bytes, .. } = self.values;
        if bytes.get() > ITEM_BYTES_MAX {
            return Err(io::Error::other(format!("element {} {}", count.get() + 1, too_large())));
        }
        self.reader.read(buffer).inspect(|read| bytes.set(bytes.get() + read))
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
        let values = Values { sink: &sink, count: Cell::new(0), bytes: Cell::new(0) };
        let mut reader = Bounded { reader: io::repeat(b' '), values: &values };
        let mut buffer = vec![0; ITEM_BYTES_MAX];
        reader.read_exact(&mut buffer).unwrap();
        values.push::<serde_json::Error>(RawValue::NULL).unwrap();
        reader.read_exact(&mut buffer).unwrap();
        reader.read_exact(&mut [0]).unwrap();
        let error = reader.read_exact(&mut [0]).unwrap_err();
        assert_eq!(error.to_string(), "element 2 exceeds the limit of 64 MiB");
    }
}
