//! Character encodings, and their detection from the start of a file.

use super::invalid;
use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};
use std::str::FromStr;
use std::{fmt, io};

/// A character encoding. It is parsed from a label of the WHATWG Encoding Standard, such as
/// `windows-1252`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Encoding(pub(crate) &'static encoding_rs::Encoding);

impl Encoding {
    /// Returns the encoding that the start of a file reveals: by a byte order mark or, for UTF-16
    /// without one, by a zero byte in every character of the first line.
    pub fn detect(start: &[u8]) -> Option<Self> {
        if let Some((encoding, _)) = encoding_rs::Encoding::for_bom(start) {
            return Some(Self(encoding));
        }
        let (units, _) = start.as_chunks::<2>();
        let is_line_end = |unit: &[u8; 2]| matches!(unit, [b'\n', 0] | [0, b'\n']);
        let line = units.split_inclusive(is_line_end).next().filter(|line| line.len() >= 2)?;
        if line.iter().all(|unit| matches!(unit, [1..=255, 0])) {
            Some(Self(UTF_16LE))
        } else {
            line.iter().all(|unit| matches!(unit, [0, 1..=255])).then_some(Self(UTF_16BE))
        }
    }

    /// Returns whether this is UTF-8.
    pub fn is_utf8(self) -> bool {
        self.0 == UTF_8
    }
}

impl FromStr for Encoding {
    type Err = String;

    fn from_str(label: &str) -> Result<Self, String> {
        let encoding = encoding_rs::Encoding::for_label_no_replacement(label.as_bytes());
        encoding.map(Self).ok_or_else(|| {
            format!("{label:?} is not an encoding, such as utf-8, utf-16 or windows-1252")
        })
    }
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.name())
    }
}

/// Returns whether `bytes` start with the byte order mark of UTF-8 or UTF-16.
pub fn has_byte_order_mark(bytes: &[u8]) -> bool {
    encoding_rs::Encoding::for_bom(bytes).is_some()
}

/// Decodes UTF-8 or UTF-16, and removes the byte order mark.
pub(crate) fn decode(bytes: &[u8]) -> io::Result<String> {
    let encoding = Encoding::detect(bytes).unwrap_or(Encoding(UTF_8));
    let (text, is_malformed) = encoding.0.decode_with_bom_removal(bytes);
    if !is_malformed {
        return Ok(text.into_owned());
    }
    let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
    let line = super::with_line_feeds(valid).split('\n').count();
    Err(invalid(format!("line {line} is not valid {encoding}; save the file as UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn utf16_is_detected_without_a_mark_but_binary_data_is_not_mistaken_for_it() {
        let detect = |bytes| Encoding::detect(bytes).map(|encoding| encoding.to_string());
        assert_eq!(detect(b"a\0b\0\n\0\x3a\x04").as_deref(), Some("UTF-16LE"));
        assert_eq!(detect(b"\0a\0b\0\n").as_deref(), Some("UTF-16BE"));
        for bytes in [&b""[..], b"ab\n", b"\0a\0", b"\0\0\0\0\x01abc", b"a\0bc"] {
            assert_eq!(detect(bytes), None, "{bytes:?}");
        }
    }
}
