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
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut encoder = Encoder::new(None);
    encoder.write(value);
    encoder.into_bytes()
}

/// Encodes a value whose type may change while older values are still on disk. `version` identifies
/// the type's layout and starts at 2.
pub fn encode_versioned<T: Serialize>(version: u8, value: &T) -> Vec<u8> {
    let mut encoder = Encoder::new(Some(version));
    encoder.write(value);
    encoder.into_bytes()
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
    let mut decoder = Decoder::new(bytes)?;
    let value = decoder.read_within::<T, BYTES_MAX>()?;
    decoder.finish()?;
    Ok(value)
}

/// Encodes a tuple one field at a time, so that no code is compiled for the type of the tuple.
#[derive(Debug)]
pub struct Encoder(Vec<u8>);

impl Encoder {
    /// Starts a value, with a version as for [`encode_versioned`] if there is one.
    pub fn new(version: Option<u8>) -> Self {
        Self(
            version
                .map_or_else(|| vec![FORMAT_BINCODE_2], |version| vec![FORMAT_VERSIONED, version]),
        )
    }

    /// Appends a field.
    ///
    /// # Panics
    /// Panics if the field's `Serialize` implementation fails, which none of Ottla's does.
    pub fn write<T: Serialize>(&mut self, field: &T) {
        bincode::serde::encode_into_std_write(field, &mut self.0, config::<VALUE_BYTES_MAX>())
            .expect("writing to a Vec cannot fail and our types serialize");
    }

    /// Returns the encoded value.
    pub fn into_bytes(self) -> Vec<u8> {
        self.0
    }
}

/// Decodes a tuple one field at a time. [`VALUE_BYTES_MAX`] applies to each field.
#[derive(Debug)]
pub struct Decoder<'a> {
    /// The size of the whole value, with its format byte.
    size: usize,
    body: &'a [u8],
    used: usize,
}

impl<'a> Decoder<'a> {
    /// Checks the format byte, and starts at the first field.
    pub fn new(bytes: &'a [u8]) -> io::Result<Self> {
        match bytes {
            [FORMAT_BINCODE_2, body @ ..] | [FORMAT_VERSIONED, _, body @ ..] => {
                Ok(Self { size: bytes.len(), body, used: 0 })
            }
            [format, ..] => Err(invalid(format!("unknown format byte {format:#04x}"))),
            [] => Err(invalid("an empty value".into())),
        }
    }

    /// Decodes the next field.
    pub fn read<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        self.read_within::<T, VALUE_BYTES_MAX>()
    }

    /// Fails if any bytes follow the fields that were read.
    pub fn finish(self) -> io::Result<()> {
        let Self { body, used, .. } = self;
        if used == body.len() {
            return Ok(());
        }
        Err(invalid(format!("value of {} bytes: only {used} were used", body.len())))
    }

    fn read_within<T: DeserializeOwned, const BYTES_MAX: usize>(&mut self) -> io::Result<T> {
        let rest = self.body.split_at(self.used).1;
        match bincode::serde::decode_from_slice(rest, config::<BYTES_MAX>()) {
            Ok((field, used)) => {
                self.used += used;
                Ok(field)
            }
            Err(error) => Err(self.undecodable(&error)),
        }
    }

    fn undecodable(&self, error: &bincode::error::DecodeError) -> io::Error {
        invalid(format!("value of {} bytes: {error}", self.size))
    }
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
