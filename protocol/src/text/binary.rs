//! Recognizes the binary formats that users mistake for text, so that an error can name them.

/// A file format that is not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BinaryFormat {
    /// The name of the format, which completes the sentence "the file is …".
    pub name: &'static str,
    /// How to obtain text from such a file.
    pub remedy: &'static str,
}

/// The first bytes of a gzip member that uses DEFLATE, the only defined method (RFC 1952 §2.3).
pub(crate) const GZIP_SIGNATURE: &[u8] = b"\x1f\x8b\x08";

const SAVE_AS_UTF8: &str = "save it as UTF-8";

/// The offset and bytes of each signature, with its format. No signature occurs at that offset in
/// ordinary text.
const SIGNATURES: &[(usize, &[u8], &str, &str)] = &[
    (0, GZIP_SIGNATURE, "compressed with gzip", "decompress it with `gzip -dc`"),
    (0, b"\x28\xb5\x2f\xfd", "compressed with zstd", "decompress it with `zstd -dc`"),
    (0, b"\xfd7zXZ\0", "compressed with xz", "decompress it with `xz -dc`"),
    (4, b"1AY&SY", "compressed with bzip2", "decompress it with `bzip2 -dc`"),
    (0, b"\x04\x22\x4d\x18", "compressed with LZ4", "decompress it with `lz4 -dc`"),
    (
        0,
        b"PK\x03\x04",
        "a ZIP archive or an Office document, such as .xlsx",
        "extract it with `unzip -p`, or save the document as CSV or plain text",
    ),
    (
        0,
        b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1",
        "an Office document, such as .xls",
        "save it as CSV or plain text",
    ),
    (0, b"{\\rtf1", "a Rich Text document", "save it as plain text"),
    (0, b"7z\xbc\xaf\x27\x1c", "a 7-Zip archive", "extract it with `7z x -so`"),
    (257, b"ustar\0", "a tar archive", "extract it with `tar -xOf`"),
    (257, b"ustar  \0", "a tar archive", "extract it with `tar -xOf`"),
    (0, b"PAR1\x15", "a Parquet file", "export its rows as JSON or CSV, for example with DuckDB"),
    (0, b"Obj\x01", "an Avro container file", "convert it with `avro-tools tojson`"),
    (0, b"SQLite format 3\0", "a SQLite database", "export a table with `sqlite3 -json`"),
    (
        0,
        b"\xfe\xed\xfe\xed\0\0\0",
        "a Java keystore",
        "export its certificates with `keytool -exportcert -rfc`",
    ),
    (0, b"\xff\xfe\0\0", "encoded in UTF-32", SAVE_AS_UTF8),
    (0, b"\0\0\xfe\xff", "encoded in UTF-32", SAVE_AS_UTF8),
];

impl BinaryFormat {
    /// Returns the format of a file that starts with `start`, if it has a known signature.
    pub fn detect(start: &[u8]) -> Option<Self> {
        SIGNATURES.iter().find_map(|&(offset, signature, name, remedy)| {
            start.get(offset..)?.starts_with(signature).then_some(Self { name, remedy })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_that_resembles_a_signature_is_not_a_binary_format() {
        for text in ["", "PAR1,PAR2\n", "PK,name\n", "Object\n", "BZh9\n", "7z\n"] {
            assert_eq!(BinaryFormat::detect(text.as_bytes()), None, "{text}");
        }
        assert_eq!(BinaryFormat::detect(b"BZh91AY&SY").unwrap().name, "compressed with bzip2");
        let tar = [&[0; 257][..], b"ustar\x0000"].concat();
        assert_eq!(BinaryFormat::detect(&tar).unwrap().name, "a tar archive");
    }
}
