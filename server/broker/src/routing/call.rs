//! Typed calls between brokers. Each request type specifies its reply type.
//!
//! ```text
//!   request  kind u8 (in the transport header) │ len u32 LE │ (control, context) │ record batches, as stored
//!   reply    len u32 LE │ stages, if any │       len u32 LE │ control or `NotServed` │ record batches, as stored
//! ```
//!
//! The control part is encoded with `storage::codec`, and `len` is its length. The context has the
//! caller's timeout, and the stages are the serving broker's timing breakdown. Record batches
//! follow exactly as they are stored in the log. Version 2 of a request's control part ends with a
//! [permit](super::permits). The details of an error follow `NotServed` in place of the batches.
//!
//! Kinds below 16 belong to partitions, those from 16 to the cluster, from 32 to consumer groups,
//! from 64 to backups and mirrors, from 80 to transactions, from 96 to queues, and from 140 to the
//! schema registry. A call whose messages change gets a new kind, so that two versions of Ottla
//! never misinterpret each other.

use super::permits::Permit;
use bytes::Bytes;
use protocol::api::NodeActivity;
use protocol::batch::RecordBatch;
use raft::{Differences, GroupId, NodeId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use server_core::error::{Error, ErrorDetails, ErrorKind};
use server_core::partition::Contents;
use server_core::stages::{RemoteStages, Stages};
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;
use storage::codec::{Decoder, Encoder};

/// The size of a length prefix.
const LENGTH_BYTES: usize = 4;
/// The version of a control part that has a permit.
const PERMITTED_VERSION: u8 = 2;

/// A request that one broker serves for another.
pub trait Call: Message + Clone + Sync + 'static {
    /// The type of the reply.
    type Reply: Message;
    /// The number that identifies the call on the wire.
    const KIND: u8;

    /// Returns whether the call is safe to retry after a lost response.
    fn retry_safety(&self) -> RetrySafety;

    /// Returns how an attempt is kept from taking effect after its retry. A call that is safe to
    /// repeat need not be safe to reorder, so it gets a permit unless it states why it needs none.
    fn lateness(&self) -> Lateness<Self::Reply> {
        match self.retry_safety() {
            RetrySafety::Idempotent => Lateness::Ordered,
            RetrySafety::NonIdempotent | RetrySafety::Safe => Lateness::Harmless,
        }
    }

    /// Returns how long the serving broker may hold the call while it waits for an event.
    fn wait(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns a variant of the call that does not wait, if a node limits how many such calls wait
    /// on other brokers.
    fn without_wait(&self) -> Option<Self> {
        None
    }

    /// Returns whether the serving broker cancels the call once the caller stops waiting for it.
    fn is_cancellable(&self) -> bool {
        !self.wait().is_zero()
    }

    /// Returns whether a third broker may pass the call on, in which case the leader does not see
    /// who sent it.
    fn is_relayable(&self) -> bool {
        true
    }

    /// Returns whether the call is sent while the cluster is below the lowest supported feature
    /// level. Only those that lead it to that level are.
    fn is_served_below_floor(&self) -> bool {
        false
    }

    /// Returns a successful reply if the error only shows that an earlier attempt, whose response
    /// was lost, had succeeded.
    fn already_applied(&self, _error: &Error) -> Option<Self::Reply> {
        None
    }

    /// Adjusts the reply to a retry. An earlier attempt got no response, so it may have taken
    /// effect, or may still be on its way.
    fn qualify_reply(&self, _reply: &mut Self::Reply) {}

    /// Returns whether an error also proves that earlier attempts, whose responses were lost, had
    /// no effect.
    fn rules_out_earlier_attempts(&self, _error: &Error) -> bool {
        true
    }
}

/// Whether a call is safe to retry after a lost response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetrySafety {
    /// A retry would apply the call twice. It is never retried, and its outcome is unknown.
    NonIdempotent,
    /// The call is idempotent, so it is retried. If no attempt gets a response, its outcome is
    /// unknown.
    Idempotent,
    /// The call has no lasting effect, so it is retried freely.
    Safe,
}

/// The protection of a call against an attempt that arrives after its retry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Lateness<R> {
    /// The call is never retried, changes nothing, or names the state that it applies to.
    Harmless,
    /// Each attempt ends before the next begins. Several may take effect.
    Ordered,
    /// At most one attempt takes effect, because a second could undo the change of another client.
    /// This is the reply if the response to the successful attempt was lost.
    Once(R),
}

/// Why a broker did not serve a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotServed {
    /// The broker does not lead the group, and did nothing.
    NotLeader {
        /// The leader, if the broker knows it.
        leader: Option<NodeId>,
        /// The leader's peer address, for callers that do not know it.
        address: Option<String>,
    },
    /// The call failed.
    Failed(Error),
    /// The calling broker was removed from the cluster.
    Removed(Error),
}

impl NotServed {
    /// Returns the error for a call that had no effect because no leader is known.
    pub const fn no_leader() -> Self {
        Self::NotLeader { leader: None, address: None }
    }
}

impl From<Error> for NotServed {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// A request or a reply: a control part, followed by raw record batches.
pub trait Message: Sized + Send {
    /// The control part.
    type Control: Serialize + DeserializeOwned;

    /// Splits the message into its control part and its batches.
    fn into_parts(self) -> (Self::Control, Vec<RecordBatch>);

    /// Reassembles the message. `batches` is everything that followed the control part.
    fn from_parts(control: Self::Control, batches: Bytes) -> io::Result<Self>;
}

/// Implements `Message` for types that consist only of a control part.
#[macro_export]
macro_rules! plain_messages {
    (<$parameter:ident> $message:ty) => {
        impl<$parameter: Serialize + DeserializeOwned + Send> Message for $message {
            $crate::plain_messages!(@items);
        }
    };
    (@items) => {
        type Control = Self;

        fn into_parts(self) -> (Self, Vec<protocol::batch::RecordBatch>) {
            (self, Vec::new())
        }

        fn from_parts(control: Self, batches: bytes::Bytes) -> std::io::Result<Self> {
            $crate::routing::reject_trailing_bytes(&batches).map(|()| control)
        }
    };
    ($($message:ty),* $(,)?) => { $(
        impl $crate::routing::Message for $message {
            $crate::plain_messages!(@items);
        }
    )* };
}
pub use plain_messages;

/// Implements [`Call`] from its reply, its kind, its [`RetrySafety`].
#[macro_export]
macro_rules! declare_call {
    ($call:ty => $reply:ty, $kind:literal, $safety:ident) => {
        impl $crate::routing::Call for $call {
            type Reply = $reply;
            const KIND: u8 = $kind;

            fn retry_safety(&self) -> $crate::routing::RetrySafety {
                $crate::routing::RetrySafety::$safety
            }
        }
    };
}
pub use declare_call;

// Another crate cannot implement the trait for these types, because it defines neither.
plain_messages!((), bool, NodeActivity, Contents, Differences, BTreeSet<(GroupId, NodeId)>);
plain_messages!(<T> Vec<T>);
plain_messages!(<T> Option<T>);

/// Rejects trailing bytes after a message that has no record batches.
pub fn reject_trailing_bytes(rest: &Bytes) -> io::Result<()> {
    if rest.is_empty() { Ok(()) } else { Err(invalid(format!("{} bytes too many", rest.len()))) }
}

/// The context that accompanies every call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CallContext {
    /// How long the caller waits for the reply.
    pub(crate) budget: Duration,
    /// The trace ID, if the request is being traced.
    pub trace: Option<u128>,
}

/// Encodes a request as a list of buffers.
pub(super) fn encode_request<C: Call>(
    call: C,
    context: CallContext,
    permit: Option<Permit>,
) -> Vec<Bytes> {
    let (control, batches) = call.into_parts();
    let mut encoder = Encoder::new(if permit.is_some() { Some(PERMITTED_VERSION) } else { None });
    encoder.write(&control);
    end_request(encoder, context, permit, batches)
}

fn end_request(
    mut encoder: Encoder,
    context: CallContext,
    permit: Option<Permit>,
    batches: Vec<RecordBatch>,
) -> Vec<Bytes> {
    encoder.write(&context);
    if let Some(permit) = permit {
        encoder.write(&permit);
    }
    with_batches(&encoder.into_bytes(), batches)
}

/// Decodes a request, its context and its permit.
pub(crate) fn decode_request<C: Call>(body: Bytes) -> io::Result<(C, CallContext, Option<Permit>)> {
    let (field, batches) = split_field(body)?;
    let mut decoder = Decoder::new(&field)?;
    let control = decoder.read()?;
    let (context, permit) = read_conditions(decoder, &field)?;
    Ok((C::from_parts(control, batches)?, context, permit))
}

/// Reads the end of the control part `field` of a request.
fn read_conditions(
    mut decoder: Decoder<'_>,
    field: &[u8],
) -> io::Result<(CallContext, Option<Permit>)> {
    let context = decoder.read()?;
    let has_permit = storage::codec::version_of(field) == PERMITTED_VERSION;
    let permit = if has_permit { Some(decoder.read()?) } else { None };
    decoder.finish()?;
    Ok((context, permit))
}

/// Prepends the timing breakdown to an encoded reply.
pub(crate) fn with_stages(stages: &Stages, mut reply: Vec<Bytes>) -> Vec<Bytes> {
    let remote = RemoteStages::from(stages);
    let header = if remote.is_empty() {
        Bytes::from_static(&[0; LENGTH_BYTES])
    } else {
        length_prefixed(&storage::codec::encode(&remote))
    };
    reply.insert(0, header);
    reply
}

/// Encodes a successful reply as a list of buffers.
pub(crate) fn encode_reply<R: Message>(reply: R) -> Vec<Bytes> {
    let (control, batches) = reply.into_parts();
    let mut encoder = Encoder::new(None);
    // `Ok(())` followed by a value is the encoding of `Ok(value)`.
    encoder.write(&Ok::<(), NotServed>(()));
    encoder.write(&control);
    with_batches(&encoder.into_bytes(), batches)
}

/// Encodes an error reply as a list of buffers. Its details take the place of record batches.
pub(crate) fn encode_not_served(error: &NotServed) -> Vec<Bytes> {
    let mut buffers = encode_parts(&Err::<(), _>(error), Vec::new());
    if let NotServed::Failed(Error { details, .. }) = error
        && *details != ErrorDetails::default()
    {
        buffers.push(storage::codec::encode(details).into());
    }
    buffers
}

/// Splits a response into its timing breakdown and its encoded reply.
pub(super) fn split_stages(body: Bytes) -> io::Result<(RemoteStages, Bytes)> {
    let (stages, reply) = split_field(body)?;
    let stages =
        if stages.is_empty() { RemoteStages::default() } else { storage::codec::decode(&stages)? };
    Ok((stages, reply))
}

/// Decodes a reply, or the reason why the call was not served.
pub(super) fn decode_reply<R: Message>(reply: Bytes) -> io::Result<Result<R, NotServed>> {
    let (field, batches) = split_field(reply)?;
    let mut decoder = Decoder::new(&field)?;
    if let Err(refusal) = decoder.read::<Result<(), NotServed>>()? {
        decoder.finish()?;
        return Ok(Err(with_details(refusal, &batches)));
    }
    let control = decoder.read()?;
    decoder.finish()?;
    Ok(Ok(R::from_parts(control, batches)?))
}

/// Adds the details that follow an encoded error. They are optional, so those of a later release
/// must not hide the error.
fn with_details(refusal: NotServed, encoded: &[u8]) -> NotServed {
    let NotServed::Failed(error) = refusal else { return refusal };
    let details = storage::codec::decode(encoded).unwrap_or_default();
    NotServed::Failed(Error { details, ..error })
}

pub(super) fn encode_parts(control: &impl Serialize, batches: Vec<RecordBatch>) -> Vec<Bytes> {
    with_batches(&storage::codec::encode(control), batches)
}

fn with_batches(control: &[u8], batches: Vec<RecordBatch>) -> Vec<Bytes> {
    let control = length_prefixed(control);
    std::iter::once(control).chain(batches.into_iter().map(RecordBatch::into_bytes)).collect()
}

/// Prepends a length prefix to `bytes`.
fn length_prefixed(bytes: &[u8]) -> Bytes {
    let length = u32::try_from(bytes.len()).expect("control parts are far below 4 GiB");
    [&length.to_le_bytes(), bytes].concat().into()
}

pub(super) fn decode_control<T: DeserializeOwned>(body: Bytes) -> io::Result<(T, Bytes)> {
    let (control, rest) = split_field(body)?;
    Ok((storage::codec::decode(&control)?, rest))
}

/// Splits `body` into its first length-prefixed field and the remainder.
pub(super) fn split_field(mut body: Bytes) -> io::Result<(Bytes, Bytes)> {
    let Some((length, _)) = body.split_first_chunk::<LENGTH_BYTES>() else {
        return Err(invalid(format!("a message of {} bytes is too short", body.len())));
    };
    let length =
        usize::try_from(u32::from_le_bytes(*length)).map_err(|error| invalid(error.to_string()))?;
    let mut rest = body.split_off(LENGTH_BYTES);
    if length > rest.len() {
        return Err(invalid(format!("{length} bytes of control, {} left", rest.len())));
    }
    let field = rest.split_to(length);
    Ok((field, rest))
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

/// Decodes a request and encodes it again, for the fuzzer.
#[cfg(fuzzing)]
pub fn reencode_request<C: Call>(body: Bytes) -> io::Result<Vec<u8>> {
    let (call, context, permit) = decode_request::<C>(body)?;
    Ok(encode_request(call, context, permit).concat())
}

/// Decodes a reply and encodes it again, for the fuzzer.
#[cfg(fuzzing)]
pub fn reencode_reply<C: Call>(body: Bytes) -> io::Result<Vec<u8>> {
    let reply = decode_reply::<C::Reply>(split_stages(body)?.1)?;
    let buffers = reply.map_or_else(|error| encode_not_served(&error), encode_reply);
    Ok([&[0; LENGTH_BYTES][..], &buffers.concat()].concat())
}

/// Returns the error for a request that cannot be decoded.
pub(crate) fn undecodable(from: NodeId, error: &impl std::fmt::Display) -> NotServed {
    Error::new(ErrorKind::InvalidRequest, format!("cannot decode a call from node {from}: {error}"))
        .into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use server_core::error::ErrorCause;
    use server_core::stages::Stage;
    use std::time::Instant;

    #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
    struct Ping(u64);

    plain_messages!(Ping);

    impl Call for Ping {
        type Reply = bool;
        const KIND: u8 = 0;

        fn retry_safety(&self) -> RetrySafety {
            RetrySafety::Safe
        }
    }

    fn joined(buffers: &[Bytes]) -> Bytes {
        buffers.concat().into()
    }

    fn decode_response(body: Bytes) -> io::Result<(RemoteStages, Result<bool, NotServed>)> {
        let (stages, reply) = split_stages(body)?;
        Ok((stages, decode_reply(reply)?))
    }

    #[test]
    fn a_control_part_is_encoded_as_one_value() {
        use storage::codec::{encode, encode_versioned};
        let context = CallContext { budget: Duration::from_millis(50), trace: Some(3) };
        let permit = Permit { issuer: NodeId(2), term: 300, number: 9 };
        let permitted = encode_request(Ping(700), context, Some(permit));
        let decoded = decode_request::<Ping>(joined(&permitted)).unwrap();
        assert_eq!(decoded, (Ping(700), context, Some(permit)));
        for (buffers, value) in [
            (encode_request(Ping(700), context, None), encode(&(Ping(700), context))),
            (permitted, encode_versioned(2, &((Ping(700), context), permit))),
            (encode_reply(Ping(700)), encode(&Ok::<_, NotServed>(Ping(700)))),
        ] {
            assert_eq!(joined(&buffers), length_prefixed(&value));
        }
    }

    #[test]
    fn requests_round_trip_with_their_timeout_and_replies_are_typed() {
        let context = CallContext { budget: Duration::from_millis(50), trace: Some(u128::MAX) };
        let body = joined(&encode_request(Ping(7), context, None));
        assert_eq!(decode_request::<Ping>(body.clone()).unwrap(), (Ping(7), context, None));
        let longer = joined(&[body, Bytes::from_static(b"x")]);
        assert!(decode_request::<Ping>(longer).is_err());
        let stages = Stages::since(Instant::now());
        let quick = joined(&with_stages(&stages, encode_reply(true)));
        assert_eq!(decode_response(quick).unwrap(), (RemoteStages::default(), Ok(true)));
        let started_at = Instant::now().checked_sub(Duration::from_secs(1)).unwrap();
        stages.record(Stage::Log, started_at, Instant::now());
        let slow = joined(&with_stages(&stages, encode_reply(true)));
        let (remote, reply) = decode_response(slow).unwrap();
        assert!(!remote.is_empty() && reply == Ok(true), "{remote:?}");
    }

    #[test]
    fn a_not_served_reason_round_trips() {
        let error = NotServed::NotLeader { leader: Some(NodeId(3)), address: Some("h:1".into()) };
        let stages = Stages::since(Instant::now());
        let body = joined(&with_stages(&stages, encode_not_served(&error)));
        assert_eq!(decode_response(body).unwrap().1, Err(error));
    }

    #[test]
    fn details_follow_an_error_whose_bytes_are_those_of_release_0_6() {
        let plain = Error::new(ErrorKind::PartitionBroken, "lost");
        let details = ErrorDetails {
            cause: Some(ErrorCause::TieredStorage),
            lost: Some(30..40),
            version: None,
        };
        let detailed = NotServed::Failed(Error { details, ..plain.clone() });
        let stages = Stages::since(Instant::now());
        let encode = |error: &NotServed| joined(&with_stages(&stages, encode_not_served(error)));
        let fields = (plain.kind, &plain.message, plain.range, plain.retry_after, plain.due);
        assert_eq!(storage::codec::encode(&plain), storage::codec::encode(&fields));
        let plain = NotServed::Failed(plain);
        assert!(
            joined(&encode_not_served(&detailed)).starts_with(&joined(&encode_not_served(&plain)))
        );
        for error in [plain, detailed] {
            assert_eq!(decode_response(encode(&error)).unwrap().1, Err(error));
        }
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_bytes_as_a_routed_call_never_panics(bytes: Vec<u8>) {
            drop(decode_request::<Ping>(Bytes::from(bytes.clone())));
            drop(decode_response(Bytes::from(bytes)));
        }
    }
}
