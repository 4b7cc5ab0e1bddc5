//! The encoding of Raft messages between replicas.
//!
//! AppendEntries has a custom encoding so that payloads are neither copied nor parsed: all entry
//! headers come first, followed by the log's own `Bytes` for each payload. The receiver slices the
//! payloads out of the connection's read buffer. All other messages are small and use
//! `storage::codec`.
//!
//! ```text
//! format 1 │ vote: term 8, node 8, committed 1 │ prev: 1 [+ 16] │ committed: 1 [+ 16] │ count 4
//!          │ count × { term 8, index 8, kind 1, length 4 } │ payloads
//! ```
//!
//! Integers are little endian. The decoder never panics: any input yields a request or an error,
//! and allocation is bounded by the input size.

use super::refusal::Refusal;
use crate::adapter::checkpoint::Checkpoint;
use crate::adapter::config::{Entry, LogId, Types, Vote};
use crate::adapter::log_store::{from_parts, to_stored};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::io;
use std::time::Duration;
use storage::{EntryKind, Offset, planted};

/// The version of the AppendEntries format described in the module documentation.
const FORMAT: u8 = 1;
/// The size of one entry header.
const ENTRY_HEADER_BYTES: usize = 8 + 8 + 1 + 4;
/// The maximum size of the request header, which precedes the entry headers.
const REQUEST_HEADER_BYTES: usize = 1 + 17 + 17 + 17 + 4;
/// Reply tag: the response follows.
const TAG_RESPONSE: u8 = 0;
/// Reply tag: the reason for rejecting the request follows.
const TAG_REJECTED: u8 = 1;
/// Reply tag for AppendEntries: the time taken to store the entries (microseconds, 8 bytes)
/// follows, then the response.
const TAG_TIMED_RESPONSE: u8 = 2;

/// The request type, encoded in the `kind` byte of a transport request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RpcKind {
    Vote,
    PreVote,
    TransferLeader,
    Append,
    Marker,
    Release,
    /// Sent only to a replica that has refused records: see [`crate::adapter::promotion`].
    Promoted,
}

impl RpcKind {
    /// The `kind` byte of a request addressed to a node rather than a group: see
    /// [`crate::liveness::claims`].
    pub(crate) const CLAIMS: u8 = 6;
    /// The `kind` byte of a follower's subscription, which has no body: see
    /// [`crate::prompt_commits`].
    pub(crate) const PROMPT_COMMITS: u8 = 7;
    /// The `kind` byte of an incomplete follower's report: see [`crate::adapter::gap`].
    pub(crate) const GAP_REPORT: u8 = 9;
    /// The `kind` byte of a damaged replica's request: see [`crate::peer_log`].
    pub(crate) const HEAL: u8 = 11;
    /// The `kind` byte of an announcement: see [`crate::adapter::generations`]. Version 0.7
    /// rejects it as unknown.
    pub(crate) const GENERATION: u8 = 12;

    pub(crate) fn byte(self) -> u8 {
        match self {
            Self::Vote => 1,
            Self::PreVote => 2,
            Self::TransferLeader => 3,
            Self::Append => 4,
            Self::Marker => 5,
            Self::Release => 8,
            Self::Promoted => 10,
        }
    }

    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        [
            Self::Vote,
            Self::PreVote,
            Self::TransferLeader,
            Self::Append,
            Self::Marker,
            Self::Release,
            Self::Promoted,
        ]
        .into_iter()
        .find(|kind| kind.byte() == byte)
    }
}

/// Prefixes a request with the incarnation of its target replica, because the destination node may
/// now host a different replica of the group.
pub(crate) fn prefix_incarnation(incarnation: u32, mut request: Vec<Bytes>) -> Vec<Bytes> {
    request.insert(0, Bytes::copy_from_slice(&incarnation.to_le_bytes()));
    request
}

/// Removes and returns the incarnation prefix of a request.
pub(crate) fn take_incarnation(request: &mut Bytes) -> io::Result<u32> {
    request.try_get_u32_le().map_err(truncated)
}

/// A snapshot marker for a follower that is too far behind to catch up from the log.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotMarker {
    pub(crate) vote: Vote,
    pub(crate) checkpoint: Checkpoint,
}

/// Tells a follower with a full disk that the records below an offset are no longer needed.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Release {
    pub(crate) vote: Vote,
    pub(crate) below: Offset,
}

/// Encodes an AppendEntries request as a list of buffers: the headers, then the unmodified
/// payloads.
pub(crate) fn encode_append(request: AppendEntriesRequest<Types>) -> Vec<Bytes> {
    let mut header =
        BytesMut::with_capacity(REQUEST_HEADER_BYTES + request.entries.len() * ENTRY_HEADER_BYTES);
    header.put_u8(FORMAT);
    let leader = request.vote.leader_id();
    header.put_u64_le(leader.term);
    header.put_u64_le(leader.voted_for);
    header.put_u8(u8::from(request.vote.is_committed()));
    put_log_id(&mut header, request.prev_log_id.as_ref());
    put_log_id(&mut header, request.leader_commit.as_ref());
    header.put_u32_le(u32::try_from(request.entries.len()).expect("openraft caps the entry count"));
    let mut payloads = Vec::with_capacity(request.entries.len());
    for entry in request.entries {
        let (stored, _observer) = to_stored(entry);
        header.put_u64_le(stored.position.term.get());
        header.put_u64_le(stored.position.index.get());
        header.put_u8(kind_byte(stored.kind));
        header.put_u32_le(u32::try_from(stored.payload.len()).expect("a batch is below 4 GiB"));
        payloads.push(stored.payload);
    }
    let mut buffers = vec![header.freeze()];
    buffers.extend(payloads.into_iter().filter(|payload| !payload.is_empty()));
    buffers
}

/// Decodes an AppendEntries request without copying its payloads.
pub(crate) fn decode_append(mut bytes: Bytes) -> io::Result<AppendEntriesRequest<Types>> {
    let format = bytes.try_get_u8().map_err(truncated)?;
    if format != FORMAT {
        return Err(invalid(format!("unsupported AppendEntries format {format}")));
    }
    let term = bytes.try_get_u64_le().map_err(truncated)?;
    let node = bytes.try_get_u64_le().map_err(truncated)?;
    let vote =
        if get_flag(&mut bytes)? { Vote::new_committed(term, node) } else { Vote::new(term, node) };
    let prev_log_id = get_log_id(&mut bytes)?;
    let leader_commit = get_log_id(&mut bytes)?;
    let count = bytes.try_get_u32_le().map_err(truncated)?;
    let headers_len = usize::try_from(count).ok().and_then(|n| n.checked_mul(ENTRY_HEADER_BYTES));
    let headers_len = headers_len
        .filter(|len| *len <= bytes.len())
        .ok_or_else(|| invalid(format!("{count} entries do not fit in {} bytes", bytes.len())))?;
    let mut headers = bytes.split_to(headers_len);
    let mut entries = Vec::with_capacity(headers_len / ENTRY_HEADER_BYTES);
    while headers.has_remaining() {
        entries.push(get_entry(&mut headers, &mut bytes)?);
    }
    if bytes.has_remaining() {
        return Err(invalid(format!("{} bytes after the last payload", bytes.len())));
    }
    check_contiguous(prev_log_id.as_ref(), &entries)?;
    Ok(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
}

fn get_entry(headers: &mut Bytes, payloads: &mut Bytes) -> io::Result<Entry> {
    let log_id = get_bare_log_id(headers)?;
    let kind = headers.try_get_u8().map_err(truncated)?;
    let kind = kind_from_byte(kind).ok_or_else(|| invalid(format!("unknown entry kind {kind}")))?;
    let len = headers.try_get_u32_le().map_err(truncated)?;
    let len = usize::try_from(len).ok().filter(|len| *len <= payloads.len());
    let len = len.ok_or_else(|| invalid(format!("entry {log_id}: truncated payload")))?;
    let mut payload = payloads.split_to(len);
    if planted!(FollowerDiffers) && kind == EntryKind::Data && log_id.index % 50 == 0 {
        payload = corrupt_last_record(&payload);
    }
    from_parts(log_id, kind, payload, None)
}

/// Corrupts a byte of a batch's last record, for the planted bug
/// [`FollowerDiffers`](storage::sabotage::Bug::FollowerDiffers).
fn corrupt_last_record(payload: &Bytes) -> Bytes {
    let mut bytes = payload.to_vec();
    // Skip the last byte, which is the record's header count.
    if let Some(byte) = bytes.iter_mut().rev().nth(1) {
        *byte ^= 1;
    }
    bytes.into()
}

/// Checks that the entry indices are consecutive and follow `prev`, which openraft assumes.
fn check_contiguous(prev: Option<&LogId>, entries: &[Entry]) -> io::Result<()> {
    let mut expected = prev.map_or(Some(0), |prev| prev.index.checked_add(1));
    for entry in entries {
        if expected != Some(entry.index()) {
            return Err(invalid(format!(
                "got entry {}, expected index {expected:?}",
                entry.log_id()
            )));
        }
        expected = entry.index().checked_add(1);
    }
    Ok(())
}

fn put_log_id(header: &mut BytesMut, log_id: Option<&LogId>) {
    header.put_u8(u8::from(log_id.is_some()));
    if let Some(log_id) = log_id {
        header.put_u64_le(log_id.leader_id.term);
        header.put_u64_le(log_id.index);
    }
}

fn get_log_id(bytes: &mut Bytes) -> io::Result<Option<LogId>> {
    if get_flag(bytes)? { get_bare_log_id(bytes).map(Some) } else { Ok(None) }
}

fn get_bare_log_id(bytes: &mut Bytes) -> io::Result<LogId> {
    let term = bytes.try_get_u64_le().map_err(truncated)?;
    let index = bytes.try_get_u64_le().map_err(truncated)?;
    Ok(LogId::new_term_index(term, index))
}

fn get_flag(bytes: &mut Bytes) -> io::Result<bool> {
    match bytes.try_get_u8().map_err(truncated)? {
        0 => Ok(false),
        1 => Ok(true),
        other => Err(invalid(format!("invalid flag value {other}"))),
    }
}

fn kind_byte(kind: EntryKind) -> u8 {
    match kind {
        EntryKind::Blank => 0,
        EntryKind::Membership => 1,
        EntryKind::Data => 2,
        EntryKind::Trim => 3,
        EntryKind::Command => 4,
    }
}

fn kind_from_byte(byte: u8) -> Option<EntryKind> {
    use EntryKind::{Blank, Command, Data, Membership, Trim};
    [Blank, Membership, Data, Trim, Command].into_iter().find(|kind| kind_byte(*kind) == byte)
}

/// Encodes a response or a rejection reason. `store_time` is the time taken to store the entries.
pub(crate) fn encode_reply<T: Serialize>(
    result: Result<T, Refusal>,
    store_time: Option<Duration>,
) -> Vec<Bytes> {
    let mut bytes = Vec::new();
    match result {
        Ok(response) => {
            if let Some(elapsed) = store_time {
                let elapsed = u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX);
                bytes.push(TAG_TIMED_RESPONSE);
                bytes.put_u64_le(elapsed);
            } else {
                bytes.push(TAG_RESPONSE);
            }
            bytes.extend_from_slice(&storage::codec::encode(&response));
        }
        Err(reason) => {
            bytes.push(TAG_REJECTED);
            bytes.extend_from_slice(&reason.encode());
        }
    }
    vec![bytes.into()]
}

/// Decodes a response or the peer's rejection reason, and the time the peer took to store the
/// entries, if reported.
pub(crate) fn decode_reply<T: DeserializeOwned>(
    bytes: &[u8],
) -> io::Result<(Result<T, Refusal>, Option<Duration>)> {
    let result = match bytes.split_first() {
        Some((&TAG_TIMED_RESPONSE, mut response)) => {
            let elapsed = Duration::from_micros(response.try_get_u64_le().map_err(truncated)?);
            return Ok((Ok(storage::codec::decode(response)?), Some(elapsed)));
        }
        Some((&TAG_RESPONSE, response)) => storage::codec::decode(response).map(Ok),
        Some((&TAG_REJECTED, reason)) => Ok(Err(Refusal::decode(reason))),
        Some((other, _)) => Err(invalid(format!("unknown reply kind {other}"))),
        None => Err(invalid("empty reply".into())),
    };
    Ok((result?, None))
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[expect(clippy::needless_pass_by_value, reason = "`map_err` requires this signature")]
fn truncated(error: bytes::TryGetError) -> io::Error {
    invalid(format!("truncated message: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::adapter::config::{Membership, Payload, ProposedData};
    use openraft::EntryPayload;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn entry(term: u64, index: u64, payload: Payload) -> Entry {
        Entry { log_id: LogId::new_term_index(term, index), payload }
    }

    fn data(kind: EntryKind, payload: &'static [u8]) -> Payload {
        let payload = Bytes::from_static(payload);
        EntryPayload::Normal(ProposedData { kind, payload, placed: None, observer: None })
    }

    fn request() -> AppendEntriesRequest<Types> {
        let voters = BTreeSet::from([1, 2]);
        AppendEntriesRequest {
            vote: Vote::new_committed(5, 2),
            prev_log_id: Some(LogId::new_term_index(4, 9)),
            entries: vec![
                entry(5, 10, EntryPayload::Blank),
                entry(5, 11, data(EntryKind::Data, b"batch")),
                entry(5, 12, data(EntryKind::Trim, b"12345678")),
                entry(
                    5,
                    13,
                    EntryPayload::Membership(Membership::new_with_defaults(vec![voters], [])),
                ),
            ],
            leader_commit: None,
        }
    }

    fn joined(buffers: &[Bytes]) -> Bytes {
        buffers.concat().into()
    }

    fn display(request: &AppendEntriesRequest<Types>) -> String {
        format!("{request}")
    }

    #[test]
    fn append_entries_request_round_trips() {
        let decoded = decode_append(joined(&encode_append(request()))).unwrap();
        assert_eq!(display(&decoded), display(&request()));
        let EntryPayload::Normal(data) = &decoded.entries[1].payload else { panic!("data") };
        assert_eq!((data.kind, data.payload.as_ref()), (EntryKind::Data, b"batch".as_ref()));
    }

    #[test]
    fn payloads_are_sliced_not_copied() {
        let bytes = joined(&encode_append(request()));
        let buffer_range = bytes.as_ptr_range();
        let decoded = decode_append(bytes).unwrap();
        let EntryPayload::Normal(data) = &decoded.entries[1].payload else { panic!("data") };
        assert!(buffer_range.contains(&data.payload.as_ptr()));
    }

    #[test]
    fn golden_bytes() {
        let mut small = request();
        small.entries.truncate(2);
        let hex = format!("{:02x}", joined(&encode_append(small)));
        let expected = concat!(
            "01", // format
            "0500000000000000",
            "0200000000000000",
            "01", // vote: term 5, node 2, committed
            "01",
            "0400000000000000",
            "0900000000000000", // prev 4.9
            "00",               // nothing committed
            "02000000",         // two entries
            "0500000000000000",
            "0a00000000000000",
            "00",
            "00000000", // blank 5.10
            "0500000000000000",
            "0b00000000000000",
            "02",
            "05000000",   // data 5.11, five bytes
            "6261746368", // "batch"
        );
        assert_eq!(hex, expected);
    }

    #[test]
    fn non_contiguous_entries_are_rejected() {
        let mut gap = request();
        gap.entries.remove(1);
        let error = decode_append(joined(&encode_append(gap))).unwrap_err();
        assert!(error.to_string().contains("got entry 5.12, expected index Some(11)"), "{error}");
    }

    #[test]
    fn error_reply_round_trips_with_its_reason() {
        let rejection = || Err::<u64, _>(Refusal::declined("group 7 is not open here"));
        let encoded = joined(&encode_reply(rejection(), None));
        assert_eq!(decode_reply(&encoded).unwrap(), (rejection(), None));
    }

    #[test]
    fn append_response_carries_the_storage_duration() {
        for store_time in [None, Some(Duration::from_micros(1500))] {
            let encoded = joined(&encode_reply(Ok(7_u64), store_time));
            assert_eq!(decode_reply(&encoded).unwrap(), (Ok(7_u64), store_time));
        }
        assert!(decode_reply::<u64>(&[TAG_TIMED_RESPONSE, 1, 2]).is_err());
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            drop(decode_append(bytes.into()));
        }

        #[test]
        fn decoding_a_corrupted_request_never_panics(position in 0..150_usize, value in any::<u8>(), trimmed in 0..150_usize) {
            let mut bytes = joined(&encode_append(request())).to_vec();
            if let Some(byte) = bytes.get_mut(position) { *byte = value; }
            bytes.truncate(bytes.len().saturating_sub(trimmed));
            drop(decode_append(bytes.into()));
        }
    }
}
