//! Reads the text files that users give to Ottla: settings, plans, passwords, certificates and keys.
//!
//! Editors save the same text in different ways. Every function here returns UTF-8 without a byte order mark and with
//! `\n` as the only line ending, so that no parser has to handle those differences.

use encoding_rs::{Encoding, UTF_8};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The maximum size of a text file that is read whole.
pub const FILE_BYTES_MAX: u64 = 64 << 20;

/// Reads the file at `path` and [decodes](decode) it. Errors do not include the path.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    read_from(File::open(path)?)
}

/// Reads `source` to its end and [decodes](decode) it. Fails if it has more than [`FILE_BYTES_MAX`] bytes.
pub fn read_from(source: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut source = source.take(FILE_BYTES_MAX + 1);
    source.read_to_end(&mut bytes)?;
    if source.limit() == 0 {
        return Err(invalid(format!("the file exceeds the limit of {} MiB", FILE_BYTES_MAX >> 20)));
    }
    decode(&bytes)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. Removes the mark, and converts CRLF and CR line endings to LF.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (encoding, mark_length) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let content = bytes.get(mark_length..).unwrap_or_default();
    match encoding.decode_without_bom_handling_and_without_replacement(content) {
        Some(text) => Ok(text.replace("\r\n", "\n").replace('\r', "\n")),
        None => {
            Err(invalid(format!("the file is not valid {}; save it as UTF-8", encoding.name())))
        }
    }
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_and_line_endings_do_not_change_the_text() {
        let utf16 = |order: fn(u16) -> [u8; 2]| {
            "\u{feff}é\r\nb\r\n".encode_utf16().flat_map(order).collect::<Vec<u8>>()
        };
        let saved = [
            "é\nb\n".into(),
            "é\rb\r".into(),
            "\u{feff}é\r\nb\r\n".into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ];
        for bytes in saved {
            assert_eq!(decode(&bytes).unwrap(), "é\nb\n", "{bytes:?}");
        }
    }

    #[test]
    fn an_endless_source_is_rejected_at_the_size_limit() {
        let error = read_from(io::repeat(b'a')).unwrap_err();
        assert_eq!(error.to_string(), "the file exceeds the limit of 64 MiB");
    }
}
