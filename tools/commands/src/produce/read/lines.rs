//! Splits the input into lines.

use super::marks::MARK;
use super::stream::{PEEK_BYTES_MAX, Stream};
use super::{ITEM_BYTES_MAX, Sink, invalid, json, too_large};
use cli::failure::Failure;
use std::io::{BufRead as _, BufReader, Read as _};

/// What the lines contain, which decides what is removed from them besides the line feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    /// Nothing is removed.
    Binary,
    /// Carriage returns at the end are removed, and so are byte order marks at the start, where
    /// joined files have them.
    Text,
    /// The same is removed as from text.
    Json,
}

/// Reads all lines, including a final one without a line ending.
pub(super) fn read(stream: Stream, content: Content, sink: &Sink) -> Result<(), Failure> {
    let mut reader = BufReader::with_capacity(PEEK_BYTES_MAX, sink.feed(stream));
    let limit = u64::try_from(ITEM_BYTES_MAX + 1).expect("a usize fits in a u64");
    let mut buffer = Vec::new();
    let mut checks_utf8 = content == Content::Text;
    for number in 1.. {
        buffer.clear();
        let read = reader.by_ref().take(limit).read_until(b'\n', &mut buffer);
        if read.map_err(|error| sink.failure(&error))? == 0 {
            break;
        }
        let mut line = buffer.strip_suffix(b"\n").unwrap_or(&buffer);
        if line.len() > ITEM_BYTES_MAX {
            let failure = invalid(format!("line {number} {}", too_large()));
            return Err(if line.starts_with(b"[") { failure.hint(ARRAY_HINT) } else { failure });
        }
        if content != Content::Binary {
            line = trim_carriage_returns(line);
            while let Some(rest) = line.strip_prefix(MARK.as_bytes()) {
                line = rest;
            }
            // A byte order mark at the very end means that the last concatenated file is empty.
            if line.is_empty() && buffer.ends_with(MARK.as_bytes()) {
                break;
            }
        }
        if number == 1 && content == Content::Text && json::is_array(line) {
            sink.note(format!("line 1 is a JSON array, which is one record; {ARRAY_HINT}"));
        }
        if checks_utf8 && str::from_utf8(line).is_err() {
            checks_utf8 = false;
            sink.note(format!(
                "line {number} is not valid UTF-8; such lines were sent unchanged, and --encoding converts them"
            ));
        }
        sink.push(number, line)?;
    }
    Ok(())
}

/// Removes the CRs at the end of a line. A program that writes CRLF to a text file on Windows
/// leaves two.
pub(super) fn trim_carriage_returns(mut line: &[u8]) -> &[u8] {
    while let Some(rest) = line.strip_suffix(b"\r") {
        line = rest;
    }
    line
}

const ARRAY_HINT: &str = "pass --input json-values to send each element of an array as a record";

#[cfg(test)]
mod tests {
    use super::super::{Framing, read_all};
    use std::io::{self, Read};

    /// Returns the lines of a source that yields each part in a separate read.
    fn lines(parts: &[&'static str], framing: Framing) -> Vec<String> {
        let empty: Box<dyn Read + Send> = Box::new(io::empty());
        let source =
            parts.iter().fold(empty, |source, part| Box::new(source.chain(part.as_bytes())));
        let (items, error) = read_all(source, framing);
        assert_eq!(error, "", "{parts:?}");
        assert!(items.iter().zip(1..).all(|((number, _), expected)| *number == expected));
        items.into_iter().map(|(_, line)| line).collect()
    }

    #[test]
    fn lines_are_reassembled_across_read_boundaries() {
        for parts in [
            &["one\n\ntwo\nx\n"][..],
            &["one\n\ntwo\nx"],
            &["o", "ne", "\n", "\ntw", "o\nx"],
            &["one\n", "\n", "two\n", "x", "\n"],
            &["\u{feff}one\r", "\n\r\ntwo\r\nx\r"],
            &["one\r", "\rtwo\rx\r"],
            &["one\r\r\n\r\r\ntwo\r", "\r\nx\n"],
        ] {
            assert_eq!(lines(parts, Framing::Detect), ["one", "", "two", "x"], "{parts:?}");
        }
        assert_eq!(lines(&[], Framing::Detect), [""; 0]);
    }

    #[test]
    fn only_leading_marks_and_line_endings_are_removed() {
        let text = ["\u{feff}a\r\n\u{feff}a\rb\n\x01"];
        assert_eq!(lines(&text, Framing::Detect), ["a", "a\rb", "\x01"]);
        assert_eq!(lines(&["a\u{feff}\n\u{feff}"], Framing::Text), ["a\u{feff}"]);
        assert_eq!(lines(&text, Framing::Binary), ["\u{feff}a\r", "\u{feff}a\rb", "\x01"]);
    }

    #[test]
    fn lines_that_only_resemble_a_json_document_stay_lines() {
        for text in ["[1,2]\n[3]", "[2026-01-01] up\n[2026-01-02] down", "{\nnot json\n}", "[\n[a]"]
        {
            assert_eq!(lines(&[text], Framing::Detect), text.lines().collect::<Vec<_>>());
        }
        assert_eq!(lines(&["[\n1\n]"], Framing::Text), ["[", "1", "]"]);
    }

    #[test]
    fn input_with_a_nul_character_is_rejected_with_the_cause() {
        for line in [&b"a\0b\0"[..], b"\0a\0b", b"\xff\xfe\0\0a\0\0\0", b"PAR1\n\x15\0"] {
            let (items, error) = read_all(line, Framing::Detect);
            assert!(items.is_empty() && error.contains("--encoding utf-16"), "{line:?}: {error}");
        }
    }

    #[test]
    fn an_endless_line_is_rejected_at_the_size_limit() {
        let (items, error) = read_all(b"a\n".chain(io::repeat(b'x')), Framing::Detect);
        assert_eq!((items.len(), error.as_str()), (1, "line 2 exceeds the limit of 64 MiB; "));
    }
}
