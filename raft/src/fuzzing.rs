//! Entry points for the fuzzer (`fuzz`): decoders for messages and stored values whose types are
//! private.

use crate::adapter::codec::{
    SnapshotMarker, decode_append, decode_reply, encode_append, encode_reply,
};
use crate::adapter::config::{Membership, Vote};
use crate::adapter::gap::GapReport;
use crate::adapter::messages::{AppendReply, MarkerReply, TransferMessage, VoteMessage, VoteReply};
use crate::liveness::claims::QuiescenceClaim;
use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use std::io;

pub use crate::transport::fuzzing::frames;

/// A function that decodes bytes and re-encodes the result.
pub type Reread = fn(Bytes) -> io::Result<Vec<u8>>;

/// The decoders for every message between replicas and every value that a replica stores.
pub const MESSAGES: &[(&str, Reread)] = &[
    ("append entries", |bytes| Ok(encode_append(decode_append(bytes)?).concat())),
    ("vote request", round_trip_value::<VoteMessage>),
    ("transfer of leadership", round_trip_value::<TransferMessage>),
    ("marker", round_trip_value::<SnapshotMarker>),
    ("append reply", round_trip_reply::<AppendReply>),
    ("vote reply", round_trip_reply::<VoteReply>),
    ("marker reply", round_trip_reply::<MarkerReply>),
    ("stored vote", round_trip_value::<Vote>),
    ("stored membership", round_trip_value::<Membership>),
    ("claims", round_trip_value::<Vec<QuiescenceClaim>>),
    ("claims reply", round_trip_reply::<Vec<bool>>),
    ("gap report", round_trip_value::<GapReport>),
];

fn round_trip_value<T: Serialize + DeserializeOwned>(bytes: Bytes) -> io::Result<Vec<u8>> {
    Ok(storage::codec::encode(&storage::codec::decode::<T>(&bytes)?))
}

fn round_trip_reply<T: Serialize + DeserializeOwned>(bytes: Bytes) -> io::Result<Vec<u8>> {
    let (result, store_time) = decode_reply::<T>(&bytes)?;
    Ok(encode_reply(result, store_time).concat())
}
