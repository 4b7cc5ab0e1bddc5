//! Fuzzes the decoders of Kafka protocol messages.

use crate::memory::Bound;
use bytes::Bytes;
use protocol::kafka::{
    Field, Input, Malformed, Request, RequestHeader, Visitor, consumer, encode, visit,
};
use std::fmt::Debug;

/// The memory bound for a message. An array element can be a single byte on the wire but is a struct in memory, and
/// exists twice while its vector grows.
const MESSAGE: Bound = Bound { per_byte: 1500, besides: 4096 };

/// Fuzzes a request frame without its length prefix.
pub fn requests(frame: &[u8]) {
    read(frame, Side::Request);
}

/// Fuzzes a response body. The input starts with a request header that selects the API and version.
pub fn responses(frame: &[u8]) {
    read(frame, Side::Response);
}

#[derive(Clone, Copy)]
enum Side {
    Request,
    Response,
}

fn read(frame: &[u8], side: Side) {
    if let Ok((header, body)) = RequestHeader::decode(Bytes::copy_from_slice(frame)) {
        visit(header.key, Reader { version: header.version, body, side });
    }
}

struct Reader {
    version: i16,
    body: Bytes,
    side: Side,
}

impl Visitor for Reader {
    fn visit<R: Request<Response: PartialEq + Debug> + PartialEq + Debug>(self) {
        // The server rejects unsupported versions before it decodes the body.
        if !R::VERSIONS.contains(&self.version) {
            return;
        }
        let flexible = self.version >= R::FLEXIBLE;
        match self.side {
            Side::Request => reread::<R>(self.body, self.version, flexible),
            Side::Response => reread::<R::Response>(self.body, self.version, flexible),
        }
    }
}

/// Checks that a decoded message round-trips. The first encoding may differ from the input, because it omits tagged
/// fields that have their default value.
fn reread<M: Field + PartialEq + Debug>(body: Bytes, version: i16, flexible: bool) {
    let read = |bytes| M::read(&mut Input::new(bytes, version, flexible));
    let Ok(message) = MESSAGE.hold(body.len(), || read(body)) else { return };
    let written = |message: &M| Bytes::from(encode(message, version, flexible).concat());
    let once = written(&message);
    let again = read(once.clone()).expect("an encoded message can be decoded");
    assert_eq!(written(&again), once, "{message:?}");
}

/// Fuzzes consumer protocol subscriptions and assignments, which brokers decode to describe a group.
pub fn members(input: &[u8]) {
    let bytes = Bytes::copy_from_slice(input);
    if let Ok(topics) = MESSAGE.hold(input.len(), || consumer::subscribed_topics(bytes.clone())) {
        assert_eq!(consumer::subscribed_topics(consumer::encode_subscription(&topics)), Ok(topics));
    }
    let read: Result<_, Malformed> =
        MESSAGE.hold(input.len(), || consumer::assigned_partitions(bytes));
    if let Ok(partitions) = read {
        let written = consumer::encode_assignment(&partitions);
        assert_eq!(consumer::assigned_partitions(written), Ok(partitions));
    }
}
