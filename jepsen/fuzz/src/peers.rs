//! Fuzzes the decoders of messages between nodes and of the rows that a node persists.

use crate::memory::MemoryBound;
use bytes::Bytes;
use raft::transport::Hello;
use std::fmt::Debug;
use storage::codec::VALUE_BYTES_MAX;

/// The memory bound for a value. The codec preallocates the declared length of a string, up to its
/// limit, and 1 MiB for each nested list.
const VALUE_BOUND: MemoryBound = MemoryBound { per_byte: 200, fixed: VALUE_BYTES_MAX + (4 << 20) };
/// The memory bound for frames. The decoder preallocates the declared frame length, up to 1 MiB
/// beyond the bytes received.
const FRAMES_BOUND: MemoryBound = MemoryBound { per_byte: 8, fixed: 4 << 20 };
/// The size of a frame header, which contains the length and the checksum of the frame's messages.
const FRAME_HEADER_BYTES: usize = 8;

/// Fuzzes the frame decoder of a peer connection, after correcting the checksums. The first byte
/// specifies the chunk size.
pub fn frames(input: &[u8]) {
    let Some((chunk_size, stream)) = input.split_first() else { return };
    let mut stream = stream.to_vec();
    fix_checksums(&mut stream);
    let unchunked =
        FRAMES_BOUND.enforce(stream.len(), || raft::fuzzing::frames(&stream, usize::MAX));
    assert_eq!(raft::fuzzing::frames(&stream, usize::from(*chunk_size).max(1)), unchunked);
    // Re-encoding the frames must reproduce the input bytes.
    assert!(stream.starts_with(&unchunked.0.concat()));
}

fn fix_checksums(mut stream: &mut [u8]) {
    while let Some((header, rest)) = stream.split_first_chunk_mut::<FRAME_HEADER_BYTES>() {
        let (length, checksum) = header.split_at_mut(4);
        let length = u32::from_le_bytes((&*length).try_into().expect("four bytes"));
        let length = usize::try_from(length).expect("32 bits").min(rest.len());
        let (messages, rest) = rest.split_at_mut(length);
        checksum.copy_from_slice(&crc32c::crc32c(messages).to_le_bytes());
        stream = rest;
    }
}

/// Fuzzes a Raft message, a storage row or a handshake. The first byte selects the type.
pub fn messages(input: &[u8]) {
    let Some((selector, body)) = input.split_first() else { return };
    let selector = usize::from(*selector);
    let raft_codecs =
        raft::fuzzing::MESSAGES.iter().map(|(name, round_trip)| (*name, Codec::Bytes(*round_trip)));
    let storage_codecs =
        storage::fuzzing::ROWS.iter().map(|(name, round_trip)| (*name, Codec::Slice(*round_trip)));
    let handshake = (
        "handshake",
        Codec::Slice(|bytes| Ok(storage::codec::encode(&storage::codec::decode::<Hello>(bytes)?))),
    );
    let codecs: Vec<_> = raft_codecs.chain(storage_codecs).chain([handshake]).collect();
    let (name, codec) = &codecs[selector % codecs.len()];
    check_round_trip(name, body, |bytes| codec.round_trip(bytes));
}

enum Codec {
    Bytes(raft::fuzzing::Reread),
    Slice(storage::fuzzing::Reread),
}

impl Codec {
    fn round_trip(&self, bytes: &[u8]) -> std::io::Result<Vec<u8>> {
        match self {
            Self::Bytes(round_trip) => round_trip(Bytes::copy_from_slice(bytes)),
            Self::Slice(round_trip) => round_trip(bytes),
        }
    }
}

/// Fuzzes the request or the response of a broker-to-broker call. The first byte selects the call
/// and the direction.
#[cfg(feature = "server")]
pub fn calls(input: &[u8]) {
    let Some((selector, body)) = input.split_first() else { return };
    let calls = server_admin::fuzzing::CALLS;
    let call = calls[usize::from(*selector) / 2 % calls.len()];
    let round_trip = if selector % 2 == 0 { call.request } else { call.reply };
    check_round_trip(&call.kind, body, |bytes| round_trip(Bytes::copy_from_slice(bytes)));
}

/// Checks that a decoded value round-trips through encoding and decoding.
fn check_round_trip(
    label: &(impl Debug + ?Sized),
    body: &[u8],
    round_trip: impl Fn(&[u8]) -> std::io::Result<Vec<u8>>,
) {
    match VALUE_BOUND.enforce(body.len(), || round_trip(body)) {
        Ok(encoded) => assert_eq!(round_trip(&encoded).ok().as_ref(), Some(&encoded), "{label:?}"),
        Err(error) => assert!(!error.to_string().is_empty(), "{label:?}"),
    }
}
