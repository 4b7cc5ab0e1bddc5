//! Fuzzes the decoders of messages between nodes and of the rows that a node persists.

use crate::memory::Bound;
use bytes::Bytes;
use raft::transport::Hello;
use std::fmt::Debug;
use storage::codec::VALUE_BYTES_MAX;

/// The memory bound for a value. The codec preallocates the declared length of a string, up to its limit, and 1 MiB for
/// each nested list.
const VALUE: Bound = Bound { per_byte: 200, besides: VALUE_BYTES_MAX + (4 << 20) };
/// The memory bound for frames. The decoder preallocates the declared frame length, up to 1 MiB beyond the bytes
/// received.
const FRAMES: Bound = Bound { per_byte: 8, besides: 4 << 20 };
/// The size of a frame header, which contains the length and the checksum of the frame's messages.
const FRAME_HEAD_BYTES: usize = 8;

/// Fuzzes the frame decoder of a peer connection, after correcting the checksums. The first byte specifies the chunk
/// size.
pub fn frames(input: &[u8]) {
    let Some((step, stream)) = input.split_first() else { return };
    let mut stream = stream.to_vec();
    seal(&mut stream);
    let whole = FRAMES.hold(stream.len(), || raft::fuzzing::frames(&stream, usize::MAX));
    assert_eq!(raft::fuzzing::frames(&stream, usize::from(*step).max(1)), whole);
    // Re-encoding the frames must reproduce the input bytes.
    assert!(stream.starts_with(&whole.0.concat()));
}

fn seal(mut stream: &mut [u8]) {
    while let Some((head, rest)) = stream.split_first_chunk_mut::<FRAME_HEAD_BYTES>() {
        let (length, checksum) = head.split_at_mut(4);
        let length = u32::from_le_bytes((&*length).try_into().expect("four bytes"));
        let length = usize::try_from(length).expect("32 bits").min(rest.len());
        let (messages, rest) = rest.split_at_mut(length);
        checksum.copy_from_slice(&crc32c::crc32c(messages).to_le_bytes());
        stream = rest;
    }
}

/// Fuzzes a Raft message, a storage row or a handshake. The first byte selects the type.
pub fn messages(input: &[u8]) {
    let Some((number, body)) = input.split_first() else { return };
    let number = usize::from(*number);
    let of_raft = raft::fuzzing::MESSAGES.iter().map(|(name, read)| (*name, Reader::Bytes(*read)));
    let of_storage =
        storage::fuzzing::ROWS.iter().map(|(name, read)| (*name, Reader::Slice(*read)));
    let hello = (
        "greeting",
        Reader::Slice(|bytes| Ok(storage::codec::encode(&storage::codec::decode::<Hello>(bytes)?))),
    );
    let all: Vec<_> = of_raft.chain(of_storage).chain([hello]).collect();
    let (name, reader) = &all[number % all.len()];
    reread(name, body, |bytes| reader.read(bytes));
}

enum Reader {
    Bytes(raft::fuzzing::Reread),
    Slice(storage::fuzzing::Reread),
}

impl Reader {
    fn read(&self, bytes: &[u8]) -> std::io::Result<Vec<u8>> {
        match self {
            Self::Bytes(read) => read(Bytes::copy_from_slice(bytes)),
            Self::Slice(read) => read(bytes),
        }
    }
}

#[cfg(feature = "server")]
/// Fuzzes the request or the response of a broker-to-broker call. The first byte selects the call and the direction.
pub fn calls(input: &[u8]) {
    let Some((number, body)) = input.split_first() else { return };
    let calls = server::fuzzing::broker::CALLS;
    let call = calls[usize::from(*number) / 2 % calls.len()];
    let read = if number % 2 == 0 { call.request } else { call.reply };
    reread(&call.kind, body, |bytes| read(Bytes::copy_from_slice(bytes)));
}

/// Checks that a decoded value round-trips through encoding and decoding.
fn reread(
    what: &(impl Debug + ?Sized),
    body: &[u8],
    read: impl Fn(&[u8]) -> std::io::Result<Vec<u8>>,
) {
    match VALUE.hold(body.len(), || read(body)) {
        Ok(once) => assert_eq!(read(&once).ok().as_ref(), Some(&once), "{what:?}"),
        Err(error) => assert!(!error.to_string().is_empty(), "{what:?}"),
    }
}
