//! A stream of records of REST Proxy v3 for the fuzzer.

use super::documents::Documents;
use super::entry::Entry;
use crate::http::objects;

/// Reads the records of a body that arrives in pieces of so many bytes; gives how many could be read, and why reading
/// ended, if that was not with the body.
pub fn entries(body: &[u8], step: usize) -> (usize, Option<String>) {
    let (mut documents, mut count) = (Documents::default(), 0);
    for piece in body.chunks(step) {
        documents.extend(piece);
        loop {
            let document = match documents.cut() {
                Ok(Some(document)) => document,
                Ok(None) => break,
                Err(error) => return (count, Some(error.message)),
            };
            if let Err(error) = objects::from_slice::<Entry>(&document) {
                return (count, Some(error.to_string()));
            }
            count += 1;
        }
    }
    (count, documents.finish().err().map(|error| error.message))
}
