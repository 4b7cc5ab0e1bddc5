//! Fuzzes the decoders of Kafka protocol messages.

use crate::memory::MemoryBound;
use bytes::Bytes;
use protocol::kafka::{
    Field, Input, Malformed, Request, RequestHeader, Visitor, consumer, encode, visit,
};
use std::fmt::Debug;

/// The memory bound for a message. An array element can be a single byte on the wire but is a
/// struct in memory, and exists twice while its vector grows.
const MESSAGE_BOUND: MemoryBound = MemoryBound { per_byte: 1500, fixed: 4096 };

/// Fuzzes a request frame without its length prefix.
pub fn requests(frame: &[u8]) {
    check_frame(frame, Direction::Request);
}

/// Fuzzes a response body. The input starts with a request header that selects the API and version.
pub fn responses(frame: &[u8]) {
    check_frame(frame, Direction::Response);
}

#[derive(Clone, Copy)]
enum Direction {
    Request,
    Response,
}

fn check_frame(frame: &[u8], direction: Direction) {
    if let Ok((header, body)) = RequestHeader::decode(Bytes::copy_from_slice(frame)) {
        visit(header.key, RoundTripVisitor { version: header.version, body, direction });
    }
}

struct RoundTripVisitor {
    version: i16,
    body: Bytes,
    direction: Direction,
}

impl Visitor for RoundTripVisitor {
    fn visit<R: Request<Response: PartialEq + Debug> + PartialEq + Debug>(self) {
        // The server rejects unsupported versions before it decodes the body.
        if !R::VERSIONS.contains(&self.version) {
            return;
        }
        let flexible = self.version >= R::FLEXIBLE;
        match self.direction {
            Direction::Request => check_round_trip::<R>(self.body, self.version, flexible),
            Direction::Response => {
                check_round_trip::<R::Response>(self.body, self.version, flexible)
            }
        }
    }
}

/// Checks that a decoded message round-trips. The first encoding may differ from the input, because
/// it omits tagged fields that have their default value.
fn check_round_trip<M: Field + PartialEq + Debug>(body: Bytes, version: i16, flexible: bool) {
    let decode = |bytes| M::read(&mut Input::new(bytes, version, flexible));
    let Ok(message) = MESSAGE_BOUND.enforce(body.len(), || decode(body)) else { return };
    let to_bytes = |message: &M| Bytes::from(encode(message, version, flexible).concat());
    let encoded = to_bytes(&message);
    let decoded = decode(encoded.clone()).expect("an encoded message can be decoded");
    assert_eq!(to_bytes(&decoded), encoded, "{message:?}");
}

/// Fuzzes consumer protocol subscriptions and assignments, which brokers decode to describe a
/// group.
pub fn members(input: &[u8]) {
    let bytes = Bytes::copy_from_slice(input);
    if let Ok(topics) =
        MESSAGE_BOUND.enforce(input.len(), || consumer::subscribed_topics(bytes.clone()))
    {
        assert_eq!(consumer::subscribed_topics(consumer::encode_subscription(&topics)), Ok(topics));
    }
    let result: Result<_, Malformed> =
        MESSAGE_BOUND.enforce(input.len(), || consumer::assigned_partitions(bytes));
    if let Ok(partitions) = result {
        let encoded = consumer::encode_assignment(&partitions);
        assert_eq!(consumer::assigned_partitions(encoded), Ok(partitions));
    }
}
