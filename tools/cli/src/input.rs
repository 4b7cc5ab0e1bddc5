//! Reads a whole file that an argument names, or standard input if the argument is `-`.

use protocol::text;
use std::io;
use std::path::Path;

/// Returns the decoded text.
pub fn read(path: &Path) -> io::Result<String> {
    Ok(text::decode(&read_bytes(path)?)?)
}

/// Returns the bytes without decoding them.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    if path == Path::new("-") { text::read_bounded(io::stdin()) } else { text::read_bytes(path) }
}
