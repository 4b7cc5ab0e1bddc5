//! Tests every message in every version: it round-trips, its bytes match those of Kafka's Java
//! classes, and truncated or corrupt input does not cause a panic.

use super::wire::Sampler;
use super::{Field, Input, Request, encode, produce};
use crate::batch::{Compression, Record, RecordBatch};
use bytes::Bytes;
use std::fmt::Debug;
use std::fmt::Write as _;

/// The number of messages that are round-tripped for each version.
const SAMPLES: u64 = 50;
/// The number of corrupt messages that are decoded for each version. `OTTLA_MUTATIONS` overrides
/// it.
const MUTATIONS: u64 = 200;
/// One request and one response for each version, as `API VERSION request|response HEX`. They were
/// verified by round-tripping them through Kafka's Java classes
/// (`tests/clients/kafka/java/Frames.java`). Set `OTTLA_WRITE_FRAMES=FILE` to regenerate them.
const FRAMES: &str = include_str!("frames.txt");

/// Runs all checks on every version of the API `R`.
pub(super) fn check_api<R: Request + Debug + PartialEq>()
where
    R::Response: Debug + PartialEq,
{
    let mutations = std::env::var("OTTLA_MUTATIONS");
    let mutations = mutations.map_or(MUTATIONS, |count| count.parse().unwrap());
    for version in R::VERSIONS {
        let flexible = version >= R::FLEXIBLE;
        for seed in 0..SAMPLES {
            let mut sampler = Sampler::new(seed, version);
            let request = R::sample(&mut sampler);
            let bytes = encode_to_bytes(&request, version, flexible);
            assert_eq!(R::decode(bytes, version).unwrap(), request, "version {version}");
            let response = R::Response::sample(&mut sampler);
            let bytes = encode_to_bytes(&response, version, flexible);
            assert_eq!(R::decode_response(bytes, version).unwrap(), response, "version {version}");
        }
        for seed in 0..mutations {
            decode_mutated::<R>(seed, version, flexible);
        }
    }
    let frames = generate_frames::<R>();
    if let Ok(path) = std::env::var("OTTLA_WRITE_FRAMES") {
        std::fs::write(format!("{path}.{:03}", R::KEY), frames).unwrap();
        return;
    }
    let verified = FRAMES.lines().filter(|line| line.starts_with(&format!("{} ", R::KEY)));
    assert!(frames.lines().eq(verified), "{} differs from the frames verified with Kafka", R::NAME);
}

/// Generates the lines of [`FRAMES`] for the API `R`.
fn generate_frames<R: Request>() -> String {
    let mut lines = String::new();
    for version in R::VERSIONS {
        let flexible = version >= R::FLEXIBLE;
        let mut sampler = Sampler::new(1, version);
        let request = encode_to_bytes(&R::sample(&mut sampler), version, flexible);
        let response = encode_to_bytes(&R::Response::sample(&mut sampler), version, flexible);
        for (kind, bytes) in [("request", request), ("response", response)] {
            write!(lines, "{} {version} {kind} ", R::KEY).unwrap();
            for byte in bytes {
                write!(lines, "{byte:02x}").unwrap();
            }
            lines.push('\n');
        }
    }
    lines
}

/// Decodes a randomly corrupted request, which must return a request or an error without panicking.
fn decode_mutated<R: Request>(seed: u64, version: i16, flexible: bool) {
    let mut sampler = Sampler::new(seed, version);
    let mut bytes = encode_to_bytes(&R::sample(&mut sampler), version, flexible).to_vec();
    for _ in 0..=sampler.below(4) {
        let length = u32::try_from(bytes.len()).unwrap();
        let position = sampler.below(length.max(1)).try_into().unwrap();
        let value =
            *[0, 1, 0x7f, 0x80, 0xff].get(usize::try_from(sampler.below(5)).unwrap()).unwrap();
        match sampler.below(3) {
            0 => bytes.truncate(position),
            1 => bytes.insert(position, value),
            _ => {
                if let Some(byte) = bytes.get_mut(position) {
                    *byte = value;
                }
            }
        }
    }
    let mut input = Input::new(bytes.into(), version, flexible);
    drop(R::read(&mut input));
}

fn encode_to_bytes(message: &impl Field, version: i16, flexible: bool) -> Bytes {
    encode(message, version, flexible).concat().into()
}

#[test]
fn produce_request_decoding_does_not_copy_records() {
    let value = Some(Bytes::from(vec![7; 4096]));
    let record = Record { timestamp: 1, key: None, value, headers: Vec::new() };
    let batch = RecordBatch::build(&[record], Compression::None);
    let two_batches = [batch.bytes().clone(), batch.bytes().clone()].concat();
    let partition = produce::PartitionProduceData { index: 0, records: Some(two_batches.into()) };
    let topic = produce::TopicProduceData { partition_data: vec![partition], ..Default::default() };
    let request = produce::Request { topic_data: vec![topic], ..Default::default() };
    let frame = encode_to_bytes(&request, 9, true);
    let frame_range = frame.as_ptr_range();
    let mut decoded = produce::Request::decode(frame.clone(), 9).unwrap();
    let records = decoded.topic_data.remove(0).partition_data.remove(0).records.unwrap();
    let batches = RecordBatch::split(records).unwrap();
    assert_eq!(batches.len(), 2);
    for stored in batches.into_iter().map(RecordBatch::into_bytes) {
        let range = stored.as_ptr_range();
        assert!(
            frame_range.contains(&range.start) && range.end <= frame_range.end,
            "the batch was copied"
        );
    }
}
