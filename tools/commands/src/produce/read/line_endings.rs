//! Decides whether CR ends the lines of an input.
//!
//! It does only in input without LF. Elsewhere a CR is data, as in a progress bar or an HL7
//! message. No record can be sent until that is known, so the input is held back from its first CR.

use super::ITEM_BYTES_MAX;
use std::io::BufRead as _;

/// Converts CR line endings to LF.
pub(super) enum LineEndings {
    Undecided {
        /// The input from its first CR on.
        held: Vec<u8>,
        /// Whether a quote can hide an LF. Spreadsheets that end rows with CR write LF in cells.
        has_quotes: bool,
        is_quoted: bool,
    },
    LineFeeds,
    CarriageReturns {
        /// Whether the last byte was a CR, which waits for the byte after it.
        is_pending: bool,
    },
}

impl LineEndings {
    pub(super) const fn new(has_quotes: bool) -> Self {
        Self::Undecided { held: Vec::new(), has_quotes, is_quoted: false }
    }

    /// Copies `input` to `output`. Empty input is the end.
    pub(super) fn copy(&mut self, input: &[u8], output: &mut Vec<u8>) {
        let (held, has_quotes, is_quoted) = match self {
            Self::Undecided { held, has_quotes, is_quoted } => (held, *has_quotes, is_quoted),
            Self::LineFeeds => return output.extend_from_slice(input),
            Self::CarriageReturns { is_pending } => return convert(input, is_pending, output),
        };
        let first_ending = memchr::memchr2(b'\r', b'\n', input).unwrap_or(input.len());
        let (plain, rest) = input.split_at(if held.is_empty() { first_ending } else { 0 });
        output.extend_from_slice(plain);
        held.extend_from_slice(rest);
        let has_line_feed = rest.iter().any(|&byte| {
            *is_quoted ^= has_quotes && byte == b'"';
            byte == b'\n' && !*is_quoted
        });
        if has_line_feed {
            output.append(held);
            *self = Self::LineFeeds;
        } else if input.is_empty() || held.len() > ITEM_BYTES_MAX {
            // A later LF could not make this one line, because it would exceed the limit.
            let mut is_pending = false;
            convert(held, &mut is_pending, output);
            if input.is_empty() {
                convert(input, &mut is_pending, output);
            }
            *self = Self::CarriageReturns { is_pending };
        }
    }
}

/// Converts each CR that is not part of a CRLF to LF.
fn convert(mut input: &[u8], is_pending: &mut bool, output: &mut Vec<u8>) {
    loop {
        if *is_pending {
            output.push(if input.starts_with(b"\n") { b'\r' } else { b'\n' });
        }
        let count = input.read_until(b'\r', output).expect("a slice can be read");
        *is_pending = count > 0 && output.pop_if(|byte| *byte == b'\r').is_some();
        if input.is_empty() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_carriage_return_ends_lines_only_in_input_without_a_line_feed() {
        for (input, has_quotes, expected) in [
            ("", false, ""),
            ("a\rb\r", false, "a\nb\n"),
            ("a\r\rb", false, "a\n\nb"),
            ("10%\r100%\nok\r", false, "10%\r100%\nok\r"),
            ("ok\n10%\r100%", false, "ok\n10%\r100%"),
            ("a\r\nb\r\n", false, "a\r\nb\r\n"),
            ("a\r\"b\nc\"\r", false, "a\r\"b\nc\"\r"),
            ("a\r\"b\nc\r\nd\"\r", true, "a\n\"b\nc\r\nd\"\n"),
            ("a\r\"b\"\n", true, "a\r\"b\"\n"),
            ("5\"\r\na\rb", true, "5\"\r\na\rb"),
        ] {
            for read_len in [1, 2, 100] {
                let mut endings = LineEndings::new(has_quotes);
                let mut text = Vec::new();
                for part in input.as_bytes().chunks(read_len).chain([&b""[..]]) {
                    let mut output = Vec::new();
                    endings.copy(part, &mut output);
                    text.extend(output);
                }
                assert_eq!(String::from_utf8(text).unwrap(), expected, "{input:?} by {read_len}");
            }
        }
    }

    #[test]
    fn no_more_than_one_item_is_held() {
        let (mut endings, mut output) = (LineEndings::new(false), Vec::new());
        endings.copy(&b"\rabc".repeat(ITEM_BYTES_MAX / 4), &mut output);
        assert!(output.is_empty());
        endings.copy(b"d", &mut output);
        assert!(output.len() == ITEM_BYTES_MAX + 1 && output.ends_with(b"\nabcd"));
    }
}
