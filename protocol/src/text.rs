//! Reads the text files that users give to Ottla: settings, plans, passwords, certificates and
//! keys.
//!
//! A file is UTF-8, unless its byte order mark says that it is UTF-16. Nothing is guessed. Errors
//! do not include the path of the file.

use encoding_rs::{Encoding, UTF_8};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The maximum size of a file that is read whole.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Why a file cannot be read as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The file exceeds the size limit.
    #[error("the file exceeds the limit of {} MiB", FILE_BYTES_MAX >> 20)]
    TooLarge,
    /// A line has bytes that are invalid in the file's encoding.
    #[error("line {line} is not valid {encoding}; save the file as plain text in UTF-8")]
    Malformed {
        /// The number of the line, which starts at 1.
        line: usize,
        /// The name of the encoding.
        encoding: &'static str,
    },
    /// The file has a NUL character, which no text has.
    #[error(
        "the file has a NUL character, so it is binary, UTF-32, or UTF-16 without a byte order \
         mark; save it as plain text in UTF-8"
    )]
    Nul,
    /// A file of certificates or keys has no PEM block, and is not text.
    #[error(
        "the file is not PEM text in UTF-8; convert DER with `openssl x509`, `openssl pkey` or \
         `openssl crl` and `-inform der`, PKCS #12 with `openssl pkcs12 -nodes`, and a Java \
         keystore with `keytool -exportcert -rfc`"
    )]
    NotPem,
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Reads the file at `path` and [decodes](decode) it.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(decode(&read_bytes(path)?)?)
}

/// Reads the PEM file at `path` and [decodes](decode_pem) it.
pub fn read_pem(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(decode_pem(&read_bytes(path)?)?)
}

/// Reads the file at `path` without decoding it, up to the size limit.
pub fn read_bytes(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_bounded(File::open(path)?)
}

/// Reads `source` to its end without decoding it, up to the size limit.
pub fn read_bounded(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut source = source.take(FILE_BYTES_MAX + 1);
    source.read_to_end(&mut bytes)?;
    if source.limit() == 0 { Err(Error::TooLarge.into()) } else { Ok(bytes) }
}

/// Decodes a document. Converts CRLF and CR to LF, and removes the byte order mark from the start
/// of each line, where joined files have one.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    Ok(normalize_lines(&decode_exactly(bytes)?))
}

/// Decodes a password, or a line that contains one. Removes the byte order mark and the line
/// endings at the end. Every other character is part of the secret.
pub fn decode_secret(bytes: &[u8]) -> Result<String, Error> {
    Ok(decode_exactly(bytes)?.trim_end_matches(['\r', '\n']).to_owned())
}

/// Decodes certificates and keys, like [`decode`]. The text between PEM blocks may be in any
/// encoding (RFC 7468 §2).
pub fn decode_pem(bytes: &[u8]) -> Result<String, Error> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    if !text.contains("-----BEGIN ") && (is_malformed || text.contains('\0')) {
        return Err(Error::NotPem);
    }
    Ok(normalize_lines(&text).replace('\u{feff}', ""))
}

/// Returns whether `bytes` start with the byte order mark of UTF-8 or UTF-16.
pub fn has_byte_order_mark(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some()
}

/// Returns the end of the message for a syntax error at `offset`. It names a space on that line
/// that only looks like a plain one, as in text from a web page, and is empty if there is none.
pub fn space_hint(text: &str, offset: usize) -> String {
    let start = text.get(..offset).and_then(|before| before.rfind('\n')).map_or(0, |at| at + 1);
    let mut line = text.get(start..).unwrap_or_default().chars().take_while(|it| *it != '\n');
    let is_space = |it: &char| it.is_whitespace() || matches!(it, '\u{200b}' | '\u{2060}');
    line.find(|it| !it.is_ascii() && is_space(it)).map_or_else(String::new, |space| {
        let code = u32::from(space);
        format!("; the line has a no-break or other Unicode space (U+{code:04X}), so type it again")
    })
}

fn decode_exactly(bytes: &[u8]) -> Result<String, Error> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if text.contains('\0') {
        return Err(Error::Nul);
    }
    if is_malformed {
        let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        let line = normalize_lines(valid).split('\n').count();
        return Err(Error::Malformed { line, encoding: encoding.name() });
    }
    Ok(text.into_owned())
}

fn normalize_lines(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn byte_order_marks_and_line_endings_do_not_change_the_text() {
        for bytes in [
            "é\nb\n".into(),
            "é\rb\n".into(),
            "\u{feff}é\r\n\u{feff}b\r".into(),
            utf16("\u{feff}é\r\nb\r\n", u16::to_le_bytes),
            utf16("\u{feff}é\r\nb\r\n", u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), "é\nb\n", "{bytes:?}");
        }
    }

    #[test]
    fn an_endless_source_is_rejected_at_the_size_limit() {
        let error = read_bounded(io::repeat(b'a')).unwrap_err();
        assert_eq!(error.to_string(), "the file exceeds the limit of 64 MiB");
    }

    #[test]
    fn a_file_that_is_not_text_is_rejected_with_the_cause() {
        for (bytes, expected) in [
            (&b"a\r\nb\rcaf\xe9"[..], Error::Malformed { line: 3, encoding: "UTF-8" }),
            (b"\xff\xfea\0b", Error::Malformed { line: 1, encoding: "UTF-16LE" }),
            (b"a\0b\0", Error::Nul),
            (b"\xff\xfe\0\0a\0\0\0", Error::Nul),
            (b"\x1f\x8b\x08\0", Error::Nul),
        ] {
            assert_eq!((decode(bytes), decode_secret(bytes)), (Err(expected), Err(expected)));
            assert_eq!(decode_pem(bytes), Err(Error::NotPem));
        }
    }

    #[test]
    fn a_secret_loses_only_its_leading_mark_and_its_final_line_endings() {
        for (bytes, expected) in [
            ("\u{feff}secret\r\n".into(), "secret"),
            (utf16("\u{feff}secret\r\n", u16::to_le_bytes), "secret"),
            (" a\r\nb \n\n".into(), " a\r\nb "),
            ("ada:\u{feff}secret\n".into(), "ada:\u{feff}secret"),
        ] {
            assert_eq!(decode_secret(&bytes).unwrap(), expected);
        }
    }

    #[test]
    fn pem_may_have_comments_in_any_encoding_and_a_mark_before_each_block() {
        let block = "-----BEGIN A-----\r\nAA==\r\n-----END A-----\r\n";
        let bytes = [b"# caf\xe9\n", format!("\u{feff}{block}\u{feff}{block}").as_bytes()].concat();
        let expected = format!("# caf\u{fffd}\n{}", block.replace('\r', "").repeat(2));
        assert_eq!(decode_pem(&bytes).unwrap(), expected);
        assert_eq!(decode_pem(b"").unwrap(), "");
    }

    #[test]
    fn an_unusual_space_is_named_only_on_the_line_of_the_error() {
        let text = "# \u{3000}\na b\nc\u{a0}d";
        assert_eq!(space_hint(text, 7), "");
        assert!(space_hint(text, text.len()).contains("U+00A0"));
    }
}
