//! Entry points for the fuzzer (`fuzz`): decoders for messages and stored values whose types are private.

use crate::adapter::codec::{
    SnapshotMarker, decode_append, decode_reply, encode_append, encode_reply,
};
use crate::adapter::config::{Membership, Types, Vote};
use crate::liveness::claims::QuiescenceClaim;
use bytes::Bytes;
use openraft::raft::{
    AppendEntriesResponse, SnapshotResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use serde::{Serialize, de::DeserializeOwned};
use std::io;

pub use crate::transport::fuzzing::frames;

/// A function that decodes bytes and re-encodes the result.
pub type Reread = fn(Bytes) -> io::Result<Vec<u8>>;

/// The decoders for every message between replicas and every value that a replica stores.
pub const MESSAGES: &[(&str, Reread)] = &[
    ("append entries", |bytes| Ok(encode_append(decode_append(bytes)?).concat())),
    ("vote request", value::<VoteRequest<Types>>),
    ("transfer of leadership", value::<TransferLeaderRequest<Types>>),
    ("marker", value::<SnapshotMarker>),
    ("append reply", reply::<AppendEntriesResponse<Types>>),
    ("vote reply", reply::<VoteResponse<Types>>),
    ("marker reply", reply::<SnapshotResponse<Types>>),
    ("stored vote", value::<Vote>),
    ("stored membership", value::<Membership>),
    ("claims", value::<Vec<QuiescenceClaim>>),
    ("claims reply", reply::<Vec<bool>>),
];

fn value<T: Serialize + DeserializeOwned>(bytes: Bytes) -> io::Result<Vec<u8>> {
    Ok(storage::codec::encode(&storage::codec::decode::<T>(&bytes)?))
}

fn reply<T: Serialize + DeserializeOwned>(bytes: Bytes) -> io::Result<Vec<u8>> {
    let (reply, stored_within) = decode_reply::<T>(&bytes)?;
    Ok(encode_reply(reply, stored_within).concat())
}
