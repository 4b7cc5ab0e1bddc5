//! Determines how a CSV file separates its fields, and checks its quotes.

use super::lines::trim_carriage_returns;
use super::marks::{MARK, MarkMatcher, Match};
use super::{ITEM_BYTES_MAX, invalid, too_large};
use clap::ValueEnum;
use cli::failure::Failure;

/// The delimiters that are detected.
const CANDIDATES: [u8; 4] = *b",;\t|";
/// The number of rows that detection examines.
const SAMPLE_ROWS_MAX: usize = 20;

/// The meaning of quotes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Quotes {
    /// Quotes enclose a field, which may then contain delimiters and line breaks (RFC 4180)
    Csv,
    /// Quotes are ordinary characters, and each line is a row
    Literal,
}

/// Returns the delimiter that a line such as `sep=;` declares, which Excel reads at the start of a
/// file.
pub(super) fn declared_delimiter(line: &[u8]) -> Option<u8> {
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    let line = trim_carriage_returns(line);
    let line = line.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(line);
    let (&delimiter, prefix) = line.split_last()?;
    prefix.eq_ignore_ascii_case(b"sep=").then_some(delimiter)
}

/// Splits `text` at each `separator` that is not within quotes.
fn split_unquoted(text: &[u8], separator: u8, quotes: Quotes) -> impl Iterator<Item = &[u8]> {
    let mut is_quoted = false;
    text.split(move |byte| {
        is_quoted ^= *byte == b'"' && quotes == Quotes::Csv;
        *byte == separator && !is_quoted
    })
}

/// Returns the first rows that are not blank.
fn sample_rows(start: &[u8], quotes: Quotes) -> Vec<&[u8]> {
    let rows = split_unquoted(start, b'\n', quotes).filter(|row| !row.trim_ascii().is_empty());
    rows.take(SAMPLE_ROWS_MAX).collect()
}

/// Detects the delimiter from the start of the input.
///
/// | candidates in the first row | result |
/// |---|---|
/// | one | that one |
/// | several | the one that occurs equally often in every row; an error unless there is exactly one such |
/// | none | a single column; an error if most other rows share a candidate, because the first is then probably a title |
pub(super) fn detect_delimiter(start: &[u8], quotes: Quotes) -> Result<u8, Failure> {
    let rows = sample_rows(start, quotes);
    let Some((first, others)) = rows.split_first() else { return Ok(b',') };
    let fields = |row: &[u8], delimiter| split_unquoted(row, delimiter, quotes).count();
    let mut found: Vec<u8> = CANDIDATES.into_iter().filter(|it| fields(first, *it) > 1).collect();
    if found.is_empty() {
        let is_shared =
            |it: &u8| 2 * others.iter().filter(|row| fields(row, *it) > 1).count() > others.len();
        return CANDIDATES.into_iter().find(is_shared).map_or(Ok(b','), |delimiter| {
            let delimiter = char::from(delimiter);
            Err(invalid(format!(
                "the first row has one field, but the next rows contain {delimiter:?}"
            ))
            .hint(
                "skip a title with --skip-lines, or pass --delimiter if the table has one column",
            ))
        });
    }
    let names: Vec<String> = found.iter().map(|it| format!("{:?}", char::from(*it))).collect();
    if found.len() > 1 {
        found.retain(|it| others.iter().all(|row| fields(row, *it) == fields(first, *it)));
    }
    if let [delimiter] = found.as_slice() {
        return Ok(*delimiter);
    }
    Err(invalid(format!("the delimiter could be {}", names.join(" or ")))
        .hint("choose one with --delimiter"))
}

/// Returns whether a space follows every delimiter of the first row, as in `id, name`.
pub(super) fn has_spaced_header(start: &[u8], delimiter: u8, quotes: Quotes) -> bool {
    let rows = sample_rows(start, quotes);
    let names: Vec<_> =
        rows.iter().take(1).flat_map(|it| split_unquoted(it, delimiter, quotes)).collect();
    names.len() > 1 && names.iter().skip(1).all(|name| name.starts_with(b" "))
}

/// Checks quotes and the size of rows before the parser sees them, and ends the last row with a
/// line feed.
///
/// The `csv` crate accepts any input, so a quote that is never closed would silently merge rows. A
/// byte order mark at the start of a row begins another file. It would hide a quote after it, so it
/// is moved to a line of its own.
pub(super) struct QuoteCheck {
    delimiter: u8,
    quotes: Quotes,
    marks: MarkMatcher,
    /// Whether spaces at the start of a field are removed.
    skips_spaces: bool,
    state: State,
    line: u64,
    /// The line on which the current row starts.
    row_line: u64,
    row_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    FieldStart,
    Unquoted,
    Quoted,
    /// After a quote in a quoted field, which either ends the field or is the first of two.
    AfterQuote,
}

impl QuoteCheck {
    /// Creates a check for input whose first line has the number `line`.
    pub(super) fn new(delimiter: u8, quotes: Quotes, skips_spaces: bool, line: u64) -> Self {
        Self {
            delimiter,
            quotes,
            marks: MarkMatcher::default(),
            skips_spaces,
            state: State::FieldStart,
            line,
            row_line: line,
            row_bytes: 0,
        }
    }

    /// Copies `input` to `output` up to the first problem, and returns that problem. Empty input is
    /// the end.
    pub(super) fn copy(&mut self, input: &[u8], output: &mut Vec<u8>) -> Option<String> {
        if input.is_empty() {
            if self.state == State::Quoted {
                let line = self.row_line;
                return Some(format!(
                    "line {line} has a quote that is never closed; {LITERAL_HINT}"
                ));
            }
            output.extend_from_slice(self.marks.take());
            output.push(b'\n');
        }
        let mut rest = input;
        while let Some((&byte, after)) = self.copy_plain(rest, output).split_first() {
            rest = after;
            match self.marks.next(byte, self.row_bytes == 0) {
                Match::Pending => {}
                Match::Mark => {
                    output.extend_from_slice(MARK.as_bytes());
                    output.push(b'\n');
                }
                Match::Data(held) => {
                    let mut bytes = held.iter().copied().chain([byte]);
                    if let Err(problem) = bytes.try_for_each(|it| self.copy_byte(it, output)) {
                        return Some(problem);
                    }
                }
            }
        }
        None
    }

    /// Copies the bytes within a field that change neither the state nor the line, and returns the
    /// rest. The byte that exceeds the size limit is left to [`Self::copy_byte`].
    fn copy_plain<'a>(&mut self, input: &'a [u8], output: &mut Vec<u8>) -> &'a [u8] {
        let end = match self.state {
            State::Quoted => b'"',
            State::Unquoted => self.delimiter,
            State::FieldStart | State::AfterQuote => return input,
        };
        let len = memchr::memchr2(end, b'\n', input).unwrap_or(input.len());
        let (plain, rest) = input.split_at(len.min(ITEM_BYTES_MAX.saturating_sub(self.row_bytes)));
        self.row_bytes += plain.len();
        output.extend_from_slice(plain);
        rest
    }

    fn copy_byte(&mut self, byte: u8, output: &mut Vec<u8>) -> Result<(), String> {
        self.state = match (self.state, byte) {
            (State::Quoted, b'"') => State::AfterQuote,
            (State::Quoted, _) => State::Quoted,
            (State::FieldStart | State::AfterQuote, b'"') if self.quotes == Quotes::Csv => {
                State::Quoted
            }
            _ if byte == self.delimiter || byte == b'\n' => State::FieldStart,
            (State::FieldStart, b' ') if self.skips_spaces => return Ok(()),
            (State::FieldStart | State::Unquoted, _) => State::Unquoted,
            (State::AfterQuote, b'\r') => State::AfterQuote,
            (State::AfterQuote, _) => {
                return Err(format!(
                    "line {} has a quoted field with text after its closing quote; write a quote within a \
                     field as \"\", or {LITERAL_HINT}",
                    self.row_line
                ));
            }
        };
        self.row_bytes += 1;
        if self.row_bytes > ITEM_BYTES_MAX {
            return Err(format!("the row at line {} {}", self.row_line, too_large()));
        }
        self.line += u64::from(byte == b'\n');
        if byte == b'\n' && self.state == State::FieldStart {
            self.row_line = self.line;
            self.row_bytes = 0;
        }
        output.push(byte);
        Ok(())
    }
}

const LITERAL_HINT: &str = "pass --quotes literal if quotes are ordinary characters";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_field_is_copied_in_one_step() {
        for (start, text, rest) in [("a", "b\"c,d", ",d"), ("\"", "b,c\nd\"", "\nd\"")] {
            let mut check = QuoteCheck::new(b',', Quotes::Csv, false, 1);
            let mut output = Vec::new();
            assert_eq!(check.copy(start.as_bytes(), &mut output), None);
            assert_eq!(check.copy_plain(text.as_bytes(), &mut output), rest.as_bytes());
            assert_eq!((output.len(), check.row_bytes), (4, 4));
        }
    }

    #[test]
    fn a_row_is_rejected_at_the_size_limit() {
        let mut check = QuoteCheck {
            row_bytes: ITEM_BYTES_MAX - 2,
            ..QuoteCheck::new(b',', Quotes::Csv, false, 7)
        };
        assert_eq!(check.copy(b"\"\n", &mut Vec::new()), None);
        let problem = check.copy(b"x", &mut Vec::new());
        assert_eq!(problem.unwrap(), "the row at line 7 exceeds the limit of 64 MiB");
    }
}
