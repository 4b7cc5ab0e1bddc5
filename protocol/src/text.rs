//! Reads the text files that users give to Ottla: settings, plans, passwords, certificates, keys
//! and records.
//!
//! Editors save the same text in different ways. This module returns UTF-8 without a byte order
//! mark, so that no parser has to handle those differences, and names the format of a file that is
//! not text.
//!
//! | content | function | line endings |
//! |---|---|---|
//! | settings, plans and other documents | [`read`], [`decode`] | converted to `\n` |
//! | certificates and keys | [`read_pem`], [`decode_pem`] | converted to `\n` |
//! | passwords | [`decode_secret`] | kept, except at the end |
//! | keys that may be binary | [`read_bytes`] | kept |
//! | input of any length | [`stream`] | as the caller chooses |
//!
//! Errors do not include the path of the file.

mod binary;
mod encoding;
mod spaces;
pub mod stream;
mod syntax;

pub use binary::BinaryFormat;
pub use encoding::{Encoding, has_byte_order_mark};
pub use spaces::normalize_toml_spaces;
pub use syntax::Syntax;

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The maximum size of a text file that is read whole.
pub const FILE_BYTES_MAX: u64 = 64 << 20;

/// Reads the file at `path` and [decodes](decode) it.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    decode(&read_bytes(path)?)
}

/// Reads `source` to its end and [decodes](decode) it. Fails if it has more than [`FILE_BYTES_MAX`]
/// bytes.
pub fn read_from(source: impl Read) -> io::Result<String> {
    decode(&read_bounded(source)?)
}

/// Reads the file at `path`, or standard input if `path` is `-`, and [decodes](decode) it.
pub fn read_or_stdin(path: &Path) -> io::Result<String> {
    decode(&read_bytes_or_stdin(path)?)
}

/// Reads the PEM file at `path` and [decodes](decode_pem) it.
pub fn read_pem(path: impl AsRef<Path>) -> io::Result<String> {
    decode_pem(&read_bytes(path)?)
}

/// Reads the file at `path` without decoding it. Fails if it has more than [`FILE_BYTES_MAX`]
/// bytes.
pub fn read_bytes(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_bounded(File::open(path)?)
}

/// Reads the file at `path`, or standard input if `path` is `-`, without decoding it.
pub fn read_bytes_or_stdin(path: &Path) -> io::Result<Vec<u8>> {
    read_bounded(stream::Source::open(path)?)
}

fn read_bounded(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut source = source.take(FILE_BYTES_MAX + 1);
    source.read_to_end(&mut bytes)?;
    if source.limit() == 0 {
        return Err(invalid(format!("the file exceeds the limit of {} MiB", FILE_BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

/// Decodes UTF-8 or UTF-16. Converts CRLF and CR line endings to LF, and removes the byte order
/// mark from the start of the file and of each line, where joined files have one.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    reject_binary(bytes)?;
    encoding::decode(bytes).map(|text| with_line_feeds(&text).replace("\n\u{feff}", "\n"))
}

/// Decodes a password, or a line that contains one. Removes the byte order mark and the line
/// endings at the end. Every other character is part of the secret.
pub fn decode_secret(bytes: &[u8]) -> io::Result<String> {
    let text = encoding::decode(bytes).or_else(|error| reject_binary(bytes).and(Err(error)))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Decodes certificates and keys in PEM format, like [`decode`].
///
/// The text between PEM blocks may be in any encoding (RFC 7468 §2), and files that were
/// concatenated may each have a byte order mark.
pub fn decode_pem(bytes: &[u8]) -> io::Result<String> {
    let text = encoding::decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes).into());
    if !text.contains("-----BEGIN ") {
        // DER starts with a sequence. Its length takes extra bytes unless it is a key of under 128
        // bytes.
        if matches!(bytes, [0x30, 0x80..=0x84, ..] | [0x30, _, 0x02, 0x01, ..]) {
            return Err(invalid(
                "the file is in DER or PKCS #12 format, not PEM; convert it with `openssl x509`, \
                 `openssl pkey` or `openssl crl` and `-inform der`, or with `openssl pkcs12 -nodes`",
            ));
        }
        reject_binary(bytes)?;
    }
    Ok(with_line_feeds(&text).replace('\u{feff}', ""))
}

fn reject_binary(bytes: &[u8]) -> io::Result<()> {
    BinaryFormat::detect(bytes).map_or(Ok(()), |BinaryFormat { name, remedy }| {
        Err(invalid(format!("the file is {name}, not text; {remedy}")))
    })
}

fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

fn invalid(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn byte_order_marks_and_line_endings_do_not_change_the_text() {
        let saved = [
            "é\nb\n".into(),
            "é\rb\r".into(),
            "\u{feff}é\r\n\u{feff}b\r\n".into(),
            "\u{feff}é\r\nb\r\n".into(),
            utf16("\u{feff}é\r\nb\r\n", u16::to_le_bytes),
            utf16("\u{feff}é\r\nb\r\n", u16::to_be_bytes),
            utf16("é\r\nb\r\n", u16::to_le_bytes),
            utf16("é\r\nb\r\n", u16::to_be_bytes),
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

    #[test]
    fn a_file_that_is_not_text_is_named_in_the_error() {
        for (bytes, expected) in [
            (&b"a\r\nb\r\ncaf\xe9"[..], "line 3 is not valid UTF-8; save the file as UTF-8"),
            (b"\xff\xfea\0b", "not valid UTF-16LE"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
            (b"\x1f\x8b\x08\0", "gzip"),
            (b"PK\x03\x04", "ZIP"),
            (b"{\\rtf1\\ansi", "Rich Text"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_secret_loses_only_its_leading_mark_and_its_final_line_endings() {
        for (bytes, expected) in [
            ("\u{feff}secret\r\n".into(), "secret"),
            (utf16("\u{feff}secret\r\n", u16::to_le_bytes), "secret"),
            (" a\r\nb \n\n".into(), " a\r\nb "),
            ("ada:\u{feff}secret\n".into(), "ada:\u{feff}secret"),
            ("{\\rtf1".into(), "{\\rtf1"),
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
        let error = |bytes| decode_pem(bytes).unwrap_err().to_string();
        assert!(error(b"\x30\x82\x01\x0a").contains("DER"));
        assert!(error(b"\xfe\xed\xfe\xed\0\0\0\x02").contains("Java keystore"));
    }
}
