//! Incremental splitting of a stream of concatenated JSON objects. Each byte is scanned only once.

use bytes::{Buf, Bytes, BytesMut};
use memchr::memchr2;
use server_core::error::{Error, ErrorKind};

/// A buffer of received bytes that have not yet been split off as a document.
#[derive(Debug, Default)]
pub(super) struct DocumentSplitter {
    bytes: BytesMut,
    /// The number of buffered bytes that have been scanned.
    scanned: usize,
    depth: usize,
    state: LexerState,
    /// Whether the check for a leading byte order mark has been done.
    bom_checked: bool,
}

/// The lexical context of the last scanned byte.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum LexerState {
    /// Outside any string.
    #[default]
    Outside,
    /// In a string.
    InString,
    /// In a string, after a backslash.
    Escaped,
}

impl DocumentSplitter {
    /// Appends newly received bytes.
    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Returns the number of buffered bytes.
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Splits off the next object if it is complete. The caller must still validate it as JSON.
    pub(super) fn next_document(&mut self) -> Result<Option<Bytes>, Error> {
        const UTF8_BOM: &[u8] = &[0xef, 0xbb, 0xbf];
        if !self.bom_checked {
            if self.bytes.len() < UTF8_BOM.len() && UTF8_BOM.starts_with(&self.bytes) {
                return Ok(None);
            }
            if self.bytes.starts_with(UTF8_BOM) {
                self.bytes.advance(UTF8_BOM.len());
            }
            self.bom_checked = true;
        }
        while let Some(byte) = self.next_byte() {
            match byte {
                b'\\' if self.state == LexerState::InString => self.state = LexerState::Escaped,
                b'"' if self.state == LexerState::InString => self.state = LexerState::Outside,
                _ if self.state != LexerState::Outside => self.state = LexerState::InString,
                b'"' if self.depth > 0 => self.state = LexerState::InString,
                b'{' | b'[' if byte == b'{' || self.depth > 0 => self.depth += 1,
                b'}' | b']' if self.depth > 0 => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        let document = self.bytes.split_to(self.scanned).freeze();
                        self.scanned = 0;
                        return Ok(Some(document));
                    }
                }
                _ if self.depth > 0 || byte.is_ascii_whitespace() => {}
                _ => {
                    let message = format!(
                        "a record must be an object, which cannot begin with {:?}",
                        char::from(byte)
                    );
                    return Err(Error::new(ErrorKind::MalformedJson, message));
                }
            }
        }
        Ok(None)
    }

    /// Returns the next byte that can change the state.
    fn next_byte(&mut self) -> Option<u8> {
        let rest = self.bytes.get(self.scanned..)?;
        let skipped = match self.state {
            LexerState::InString => memchr2(b'"', b'\\', rest).unwrap_or(rest.len()),
            LexerState::Outside | LexerState::Escaped => 0,
        };
        let byte = rest.get(skipped).copied();
        self.scanned += skipped + usize::from(byte.is_some());
        byte
    }

    /// Checks that only whitespace remains at the end of the body.
    pub(super) fn finish(&self) -> Result<(), Error> {
        if self.bytes.trim_ascii().is_empty() {
            return Ok(());
        }
        let message = "the body ends within a record";
        Err(Error::new(ErrorKind::MalformedJson, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str, step: usize) -> (Vec<String>, bool) {
        let mut splitter = DocumentSplitter::default();
        let mut objects = Vec::new();
        for part in text.as_bytes().chunks(step) {
            splitter.extend(part);
            loop {
                match splitter.next_document() {
                    Ok(Some(document)) => {
                        let text = std::str::from_utf8(&document).unwrap();
                        objects.push(text.trim().to_owned());
                    }
                    Ok(None) => break,
                    Err(_) => return (objects, false),
                }
            }
        }
        let is_complete = splitter.finish().is_ok();
        (objects, is_complete)
    }

    #[test]
    fn json_objects_are_split_regardless_of_chunk_boundaries() {
        let cases: &[(&str, &[&str], bool)] = &[
            ("", &[], true),
            (" \r\n", &[], true),
            ("{}", &["{}"], true),
            ("\u{feff}{} {}", &["{}", "{}"], true),
            ("\u{feff}", &[], true),
            ("{}{}", &["{}", "{}"], true),
            ("{\"a\":{\"b\":[{}]}}\n{\"c\":1}\n", &["{\"a\":{\"b\":[{}]}}", "{\"c\":1}"], true),
            (r#"{"a":"}{\"\\"}{"b":"]"}"#, &[r#"{"a":"}{\"\\"}"#, r#"{"b":"]"}"#], true),
            ("{\"a\":1", &[], false),
            ("{} x", &["{}"], false),
            ("[{}]", &[], false),
            ("{},{}", &["{}"], false),
        ];
        for (text, expected, expected_complete) in cases {
            for step in [1, 2, 3, 100] {
                let (actual, is_complete) = split(text, step);
                assert_eq!(actual, *expected, "{text} by {step}");
                assert_eq!(is_complete, *expected_complete, "{text} by {step}");
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_text_does_not_panic_the_json_splitter(text in ".{0,60}", step in 1..20_usize) {
            let _result = split(&text, step);
        }
    }
}
