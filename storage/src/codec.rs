//! The only module that uses bincode. It encodes small on-disk state and control messages between
//! nodes, but never record payloads. Each value starts with a format byte, so that the encoding can
//! be replaced.

use serde::{Serialize, de::DeserializeOwned};
use std::io;

/// bincode 2, standard configuration (little endian, variable-length integers).
const FORMAT_BINCODE_2: u8 = 1;
/// The format for bincode 2 preceded by a version byte for the value's type.
const FORMAT_VERSIONED: u8 = 2;
/// The maximum size of a decoded value. It bounds the allocation that a peer or a corrupt disk can
/// cause.
pub const VALUE_BYTES_MAX: usize = 16 << 20;

fn config<const BYTES_MAX: usize>() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<BYTES_MAX>()
}

/// Encodes a value, prefixed with its format byte.
///
/// # Panics
/// Panics if the value's `Serialize` implementation fails, which never happens for Ottla's types.
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = vec![FORMAT_BINCODE_2];
    bincode::serde::encode_into_std_write(value, &mut bytes, config::<VALUE_BYTES_MAX>())
        .expect("writing to a Vec cannot fail and our types serialize");
    bytes
}

/// Encodes a value whose type may change while older values are still on disk. `version` identifies
/// the type's layout and starts at 2.
pub fn encode_versioned<T: Serialize>(version: u8, value: &T) -> Vec<u8> {
    let mut bytes = vec![FORMAT_VERSIONED, version];
    bincode::serde::encode_into_std_write(value, &mut bytes, config::<VALUE_BYTES_MAX>())
        .expect("writing to a Vec cannot fail and our types serialize");
    bytes
}

/// Returns the type version of an encoded value, which is 1 for a value written by [`encode`].
pub fn version_of(bytes: &[u8]) -> u8 {
    match bytes {
        [FORMAT_VERSIONED, version, ..] => *version,
        _ => 1,
    }
}

/// Decodes a value written by [`encode`] or [`encode_versioned`]. Fails with `InvalidData` and the
/// reason if the bytes are invalid.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    decode_within::<T, VALUE_BYTES_MAX>(bytes)
}

/// Decodes as [`decode`] does, with another limit. The limit counts each integer at the full width
/// of its type, so a value of many small integers reaches it long before its encoding does.
pub fn decode_within<T: DeserializeOwned, const BYTES_MAX: usize>(bytes: &[u8]) -> io::Result<T> {
    let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
    let body = match bytes {
        [FORMAT_BINCODE_2, body @ ..] | [FORMAT_VERSIONED, _, body @ ..] => Some(body),
        _ => None,
    };
    match (bytes.first(), body) {
        (_, Some(body)) => {
            let (value, used) = bincode::serde::decode_from_slice(body, config::<BYTES_MAX>())
                .map_err(|error| invalid(format!("value of {} bytes: {error}", bytes.len())))?;
            if used == body.len() {
                Ok(value)
            } else {
                Err(invalid(format!("value of {} bytes: only {used} were used", body.len())))
            }
        }
        (Some(format), None) => Err(invalid(format!("unknown format byte {format:#04x}"))),
        (None, None) => Err(invalid("an empty value".into())),
    }
}
