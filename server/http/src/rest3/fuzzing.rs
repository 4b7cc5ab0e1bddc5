//! The fuzzer's entry point for REST Proxy v3 record streams.

use super::documents::DocumentSplitter;
use super::entry::Entry;
use server_core::strict_json;

/// Parses the records of a body in chunks of `step` bytes. Returns the number of records parsed,
/// and the error that stopped parsing, if any.
pub fn entries(body: &[u8], step: usize) -> (usize, Option<String>) {
    let mut splitter = DocumentSplitter::default();
    let mut count = 0;
    for chunk in body.chunks(step) {
        splitter.extend(chunk);
        loop {
            let document = match splitter.next_document() {
                Ok(Some(document)) => document,
                Ok(None) => break,
                Err(error) => return (count, Some(error.message)),
            };
            if let Err(error) = strict_json::from_slice::<Entry>(&document) {
                return (count, Some(error.to_string()));
            }
            count += 1;
        }
    }
    (count, splitter.finish().err().map(|error| error.message))
}
