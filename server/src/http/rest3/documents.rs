//! Incremental splitting of a stream of concatenated JSON objects. Each byte is scanned only once.

use crate::error::{Error, ErrorKind};
use bytes::{Buf, Bytes, BytesMut};

/// A buffer of received bytes that have not yet been split off as a document.
#[derive(Debug, Default)]
pub(super) struct DocumentSplitter {
    bytes: BytesMut,
    /// The number of buffered bytes that have been scanned.
    looked: usize,
    depth: usize,
    at: LexerState,
    /// Whether the check for a leading byte order mark has been done.
    is_begun: bool,
}

/// The lexical context of the last scanned byte.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum LexerState {
    /// Outside any string.
    #[default]
    Beside,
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
    pub(super) fn cut(&mut self) -> Result<Option<Bytes>, Error> {
        const MARK: &[u8] = &[0xef, 0xbb, 0xbf];
        if !self.is_begun {
            if self.bytes.len() < MARK.len() && MARK.starts_with(&self.bytes) {
                return Ok(None);
            }
            if self.bytes.starts_with(MARK) {
                self.bytes.advance(MARK.len());
            }
            self.is_begun = true;
        }
        while let Some(byte) = self.bytes.get(self.looked).copied() {
            self.looked += 1;
            match byte {
                b'\\' if self.at == LexerState::InString => self.at = LexerState::Escaped,
                b'"' if self.at == LexerState::InString => self.at = LexerState::Beside,
                _ if self.at != LexerState::Beside => self.at = LexerState::InString,
                b'"' if self.depth > 0 => self.at = LexerState::InString,
                b'{' | b'[' if byte == b'{' || self.depth > 0 => self.depth += 1,
                b'}' | b']' if self.depth > 0 => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        let document = self.bytes.split_to(self.looked).freeze();
                        self.looked = 0;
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

    fn cut(text: &str, step: usize) -> (Vec<String>, bool) {
        let (mut documents, mut found) = (DocumentSplitter::default(), Vec::new());
        for part in text.as_bytes().chunks(step) {
            documents.extend(part);
            loop {
                match documents.cut() {
                    Ok(Some(document)) => {
                        let text = std::str::from_utf8(&document).unwrap();
                        found.push(text.trim().to_owned());
                    }
                    Ok(None) => break,
                    Err(_) => return (found, false),
                }
            }
        }
        let whole = documents.finish().is_ok();
        (found, whole)
    }

    #[test]
    fn json_objects_are_split_regardless_of_chunk_boundaries() {
        let rows: &[(&str, &[&str], bool)] = &[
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
        for (text, expected, whole) in rows {
            for step in [1, 2, 3, 100] {
                let (found, found_whole) = cut(text, step);
                assert_eq!(found, *expected, "{text} by {step}");
                assert_eq!(found_whole, *whole, "{text} by {step}");
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_text_does_not_panic_the_json_splitter(text in ".{0,60}", step in 1..20_usize) {
            let _either = cut(&text, step);
        }
    }
}
