//! The frame format. A frame is the unit of writing and carries any number of messages under one
//! checksum.
//!
//! ```text
//! frame    len u32 │ crc32c u32 │ message … message        len and crc cover the messages
//! message  class u8 │ kind u8 │ group u64 │ correlation u64 │ len u32 │ body
//! ```
//!
//! All integers are little endian. An empty frame is a heartbeat: it shows that the peer is alive
//! while its handlers are still working. Invariants: a body is at most [`MESSAGE_BYTES_MAX`]; a
//! length is validated before memory is allocated for it; and a declared length reserves at most
//! [`PREALLOCATE_BYTES_MAX`] more than has actually arrived.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use protocol::batch::append_checksum;
use storage::GroupId;

/// The largest body of one message; a full replication batch is far smaller.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The size of the frame header.
pub(super) const FRAME_HEADER_BYTES: usize = 8;
/// The size of the message header.
pub(super) const MESSAGE_HEADER_BYTES: usize = 22;
/// The largest frame: one message of the largest size.
const FRAME_BYTES_MAX: usize = MESSAGE_HEADER_BYTES + MESSAGE_BYTES_MAX;
/// The size up to which messages are packed into one frame: large enough to amortize a write, and
/// small enough not to delay the first message noticeably.
const PACK_BYTES_MAX: usize = 256 << 10;
/// Buffers up to this size are copied next to their headers: cheaper than an `iovec` of their own.
const COPY_BYTES_MAX: usize = 512;
/// The minimum buffer space offered to a read.
const READ_BYTES_MIN: usize = 16 << 10;
/// The maximum memory reserved based only on a frame header. Frames up to this size are never
/// reallocated.
const PREALLOCATE_BYTES_MAX: usize = 1 << 20;

/// The role of a message within its call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MessageRole {
    /// A request that expects a reply.
    Request,
    /// The reply to the request with the same correlation id.
    Reply,
    /// The request failed and gets no reply. The body is the reason, as text.
    Failure,
    /// Cancels the request with the same correlation id. Used only on read connections.
    Cancel,
    /// The acceptor is shutting down: it finishes pending requests, and new ones must go elsewhere.
    /// Used only on call connections.
    GoAway,
}

impl MessageRole {
    fn code(self) -> u8 {
        match self {
            Self::Request => 1,
            Self::Reply => 2,
            Self::Failure => 3,
            Self::Cancel => 4,
            Self::GoAway => 5,
        }
    }

    fn from_code(code: u8) -> Option<Self> {
        [Self::Request, Self::Reply, Self::Failure, Self::Cancel, Self::GoAway]
            .into_iter()
            .find(|role| role.code() == code)
    }
}

/// A message. Its body is a list of buffers when sending, and a single buffer when receiving.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Message<B> {
    pub(super) role: MessageRole,
    pub(super) kind: u8,
    pub(super) group: GroupId,
    pub(super) correlation: u64,
    pub(super) body: B,
}

/// Returns the total size of a body's buffers.
pub(super) fn body_bytes(body: &[Bytes]) -> usize {
    body.iter().map(Bytes::len).sum()
}

/// The reason why received bytes are not a valid frame. The connection must be closed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum FrameError {
    #[error("frame is {0} bytes, the limit is {FRAME_BYTES_MAX}")]
    TooLarge(usize),
    #[error("frame of {len} bytes has CRC {actual:#010x}, expected {expected:#010x}")]
    Crc { len: usize, expected: u32, actual: u32 },
    #[error("message header is {0} bytes, expected {MESSAGE_HEADER_BYTES}")]
    Header(usize),
    #[error("unknown message class {0}")]
    Class(u8),
    #[error("message body declares {declared} bytes, but only {remaining} remain in the frame")]
    Body { declared: usize, remaining: usize },
}

/// A builder that packs messages into a frame, as the buffers of one vectored write.
#[derive(Debug, Default)]
pub(super) struct FrameBuilder {
    buffers: Vec<Bytes>,
    /// The positions of the buffers that each hold one verified record batch, in order.
    batches: Vec<usize>,
    scratch: BytesMut,
    bytes: usize,
    messages: usize,
}

impl FrameBuilder {
    /// Returns whether a message with a body of this size fits into the frame. The first message
    /// always fits.
    pub(super) fn fits(&self, body_bytes: usize) -> bool {
        self.messages == 0 || self.bytes + MESSAGE_HEADER_BYTES + body_bytes <= PACK_BYTES_MAX
    }

    /// Adds a message.
    ///
    /// # Panics
    /// If the body exceeds [`MESSAGE_BYTES_MAX`]. Callers must reject such messages first.
    pub(super) fn push(&mut self, message: &Message<Vec<Bytes>>) {
        self.push_with_batches(message, 0);
    }

    /// Adds a message whose last `batches` buffers each hold one verified record batch. The frame's
    /// checksum is derived from theirs.
    pub(super) fn push_with_batches(&mut self, message: &Message<Vec<Bytes>>, batches: usize) {
        let body_bytes = body_bytes(&message.body);
        assert!(body_bytes <= MESSAGE_BYTES_MAX, "a body of {body_bytes} bytes exceeds the limit");
        self.scratch.put_u8(message.role.code());
        self.scratch.put_u8(message.kind);
        self.scratch.put_u64_le(message.group.get());
        self.scratch.put_u64_le(message.correlation);
        self.scratch.put_u32_le(len_u32(body_bytes));
        for (position, buffer) in message.body.iter().enumerate() {
            if buffer.len() <= COPY_BYTES_MAX {
                self.scratch.put_slice(buffer);
            } else {
                self.flush_scratch();
                if position + batches >= message.body.len() {
                    self.batches.push(self.buffers.len());
                }
                self.buffers.push(buffer.clone());
            }
        }
        self.bytes += MESSAGE_HEADER_BYTES + body_bytes;
        self.messages += 1;
    }

    /// Returns the number of messages added.
    pub(super) fn message_count(&self) -> usize {
        self.messages
    }

    /// Returns the frame as buffers to be written in order.
    pub(super) fn finish(mut self) -> Vec<Bytes> {
        self.flush_scratch();
        let crc = self.buffers.iter().enumerate().fold(0, |crc, (position, buffer)| {
            if self.batches.binary_search(&position).is_ok() {
                append_checksum(crc, buffer, 0)
            } else {
                crc32c::crc32c_append(crc, buffer)
            }
        });
        let mut header = BytesMut::with_capacity(FRAME_HEADER_BYTES);
        header.put_u32_le(len_u32(self.bytes));
        header.put_u32_le(crc);
        self.buffers.insert(0, header.freeze());
        self.buffers
    }

    fn flush_scratch(&mut self) {
        if !self.scratch.is_empty() {
            self.buffers.push(self.scratch.split().freeze());
        }
    }
}

/// Converts a length that was already checked against [`FRAME_BYTES_MAX`] or [`PACK_BYTES_MAX`].
fn len_u32(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("a frame is far smaller than 4 GiB")
}

/// Turns received bytes into frames.
#[derive(Debug, Default)]
pub(super) struct FrameDecoder {
    buffer: BytesMut,
}

impl FrameDecoder {
    /// Returns the buffer for the next read, with capacity for the rest of the current frame as far
    /// as its declared length is trusted.
    pub(super) fn read_buffer(&mut self) -> &mut BytesMut {
        let missing = match self.header() {
            Some((len, _)) => (FRAME_HEADER_BYTES + len).saturating_sub(self.buffer.len()),
            None => 0,
        };
        let trusted = missing.min(PREALLOCATE_BYTES_MAX.max(self.buffer.len()));
        self.buffer.reserve(trusted.max(READ_BYTES_MIN));
        &mut self.buffer
    }

    /// Returns the next complete frame, or `None` if more bytes are needed.
    pub(super) fn next_frame(&mut self) -> Result<Option<Messages>, FrameError> {
        let Some((len, expected)) = self.header() else { return Ok(None) };
        if len > FRAME_BYTES_MAX {
            return Err(FrameError::TooLarge(len));
        }
        if self.buffer.len() < FRAME_HEADER_BYTES + len {
            return Ok(None);
        }
        self.buffer.advance(FRAME_HEADER_BYTES);
        let frame = self.buffer.split_to(len).freeze();
        let actual = crc32c::crc32c(&frame);
        if actual != expected {
            return Err(FrameError::Crc { len, expected, actual });
        }
        Ok(Some(Messages { rest: frame }))
    }

    /// Returns the declared length of a partially received frame (0 if its header is incomplete),
    /// or `None` between frames.
    pub(super) fn partial_frame_len(&self) -> Option<usize> {
        match self.header() {
            Some((len, _)) => Some(len),
            None if self.buffer.is_empty() => None,
            None => Some(0),
        }
    }

    fn header(&self) -> Option<(usize, u32)> {
        let mut header = self.buffer.get(..FRAME_HEADER_BYTES)?;
        let len = usize::try_from(header.get_u32_le()).expect("a usize has at least 32 bits");
        Some((len, header.get_u32_le()))
    }
}

/// A lazy iterator over the messages of one frame, so that a frame of many empty messages needs no
/// allocation.
#[derive(Debug)]
pub(super) struct Messages {
    rest: Bytes,
}

impl Iterator for Messages {
    type Item = Result<Message<Bytes>, FrameError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let message = self.parse_next();
        if message.is_err() {
            self.rest.clear();
        }
        Some(message)
    }
}

impl Messages {
    fn parse_next(&mut self) -> Result<Message<Bytes>, FrameError> {
        if self.rest.len() < MESSAGE_HEADER_BYTES {
            return Err(FrameError::Header(self.rest.len()));
        }
        let role = self.rest.get_u8();
        let role = MessageRole::from_code(role).ok_or(FrameError::Class(role))?;
        let kind = self.rest.get_u8();
        let group = GroupId::new(self.rest.get_u64_le());
        let correlation = self.rest.get_u64_le();
        let declared = usize::try_from(self.rest.get_u32_le()).expect("a usize has 32 bits");
        let remaining = self.rest.len();
        if declared > remaining {
            return Err(FrameError::Body { declared, remaining });
        }
        Ok(Message { role, kind, group, correlation, body: self.rest.split_to(declared) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn request(correlation: u64, body: Vec<Bytes>) -> Message<Vec<Bytes>> {
        Message { role: MessageRole::Request, kind: 9, group: GroupId::new(3), correlation, body }
    }

    fn joined(buffers: &[Bytes]) -> Vec<u8> {
        buffers.concat()
    }

    fn packed(messages: &[Message<Vec<Bytes>>]) -> Vec<u8> {
        let mut builder = FrameBuilder::default();
        for message in messages {
            builder.push(message);
        }
        joined(&builder.finish())
    }

    /// Feeds a decoder in reads of `step` bytes and asserts that its memory use stays bounded.
    fn decode(bytes: &[u8], step: usize) -> Result<Vec<Message<Bytes>>, FrameError> {
        let mut decoder = FrameDecoder::default();
        let mut messages = Vec::new();
        let mut arrived = 0;
        for chunk in bytes.chunks(step) {
            decoder.read_buffer().extend_from_slice(chunk);
            arrived += chunk.len();
            let bound = 2 * (arrived + PREALLOCATE_BYTES_MAX + READ_BYTES_MIN);
            assert!(decoder.buffer.capacity() <= bound, "{} allocated", decoder.buffer.capacity());
            while let Some(frame) = decoder.next_frame()? {
                for message in frame {
                    messages.push(message?);
                }
            }
        }
        Ok(messages)
    }

    #[test]
    fn frame_encoding_matches_golden_bytes() {
        let bytes = packed(&[request(5, vec![Bytes::from_static(b"hi")])]);
        let messages =
            [1, 9, 3, 0, 0, 0, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, b'h', b'i'];
        let mut expected = vec![24, 0, 0, 0];
        expected.extend(crc32c::crc32c(&messages).to_le_bytes());
        expected.extend(messages);
        assert_eq!(bytes, expected);
    }

    #[test]
    fn keepalive_is_an_empty_frame() {
        assert_eq!(packed(&[]), [0; FRAME_HEADER_BYTES]);
        assert_eq!(decode(&packed(&[]), 3), Ok(Vec::new()));
    }

    #[test]
    fn a_frame_with_verified_batches_has_the_same_bytes() {
        use protocol::batch::{Compression, Record, RecordBatch};
        let batch = |bytes| {
            let record = Record { value: Some(vec![3; bytes].into()), ..Record::default() };
            RecordBatch::build(&[record], Compression::None).into_bytes()
        };
        let message =
            request(1, vec![vec![1; 20_000].into(), batch(20_000), batch(9), batch(9000)]);
        let mut builder = FrameBuilder::default();
        builder.push_with_batches(&message, 3);
        builder.push_with_batches(&message, 3);
        assert!(joined(&builder.finish()) == packed(&[message.clone(), message]));
    }

    #[test]
    fn large_buffers_are_not_copied() {
        let large = Bytes::from(vec![1; COPY_BYTES_MAX + 1]);
        let mut builder = FrameBuilder::default();
        builder.push(&request(0, vec![Bytes::from_static(b"small"), large.clone()]));
        let buffers = builder.finish();
        assert!(buffers.iter().any(|buffer| buffer.as_ptr() == large.as_ptr()));
    }

    #[test]
    fn frame_size_limit_applies_except_to_the_first_message() {
        let mut builder = FrameBuilder::default();
        assert!(builder.fits(MESSAGE_BYTES_MAX));
        builder.push(&request(0, vec![Bytes::from(vec![0; PACK_BYTES_MAX / 2])]));
        let rest = PACK_BYTES_MAX / 2 - 2 * MESSAGE_HEADER_BYTES;
        assert!(builder.fits(rest));
        assert!(!builder.fits(rest + 1));
    }

    #[test]
    fn oversized_frame_length_is_rejected_before_allocation() {
        let mut decoder = FrameDecoder::default();
        decoder.read_buffer().extend_from_slice(&[0xff; FRAME_HEADER_BYTES]);
        assert_eq!(decoder.next_frame().unwrap_err(), FrameError::TooLarge(0xffff_ffff));
        assert!(decoder.buffer.capacity() <= 2 * READ_BYTES_MIN);
    }

    #[test]
    fn a_body_that_exceeds_its_frame_is_rejected() {
        let mut messages = packed(&[request(1, vec![Bytes::from_static(b"four")])]);
        messages.drain(..FRAME_HEADER_BYTES);
        messages.pop();
        let mut bytes = u32::try_from(messages.len()).unwrap().to_le_bytes().to_vec();
        bytes.extend(crc32c::crc32c(&messages).to_le_bytes());
        bytes.extend(messages);
        assert_eq!(decode(&bytes, 64), Err(FrameError::Body { declared: 4, remaining: 3 }));
    }

    fn body() -> impl Strategy<Value = Vec<Bytes>> {
        let buffer = proptest::collection::vec(any::<u8>(), 0..2 * COPY_BYTES_MAX);
        proptest::collection::vec(buffer.prop_map(Bytes::from), 0..4)
    }

    proptest! {
        #[test]
        fn decoding_arbitrary_frame_bytes_never_panics(
            bytes in proptest::collection::vec(any::<u8>(), 0..4096),
            step in 1_usize..600,
        ) {
            // The decoder cannot yield more messages than the input has space for.
            if let Ok(messages) = decode(&bytes, step) {
                prop_assert!(messages.len() * MESSAGE_HEADER_BYTES <= bytes.len());
            }
        }

        #[test]
        fn decoding_arbitrary_messages_with_a_valid_checksum_never_panics(
            messages in proptest::collection::vec(any::<u8>(), 0..2048),
            declared in 0_u32..4096,
            is_len_valid in any::<bool>(),
        ) {
            let len = u32::try_from(messages.len()).unwrap();
            let mut bytes = if is_len_valid { len } else { declared }.to_le_bytes().to_vec();
            bytes.extend(crc32c::crc32c(&messages).to_le_bytes());
            bytes.extend(&messages);
            if let Ok(decoded) = decode(&bytes, 512) {
                prop_assert!(decoded.len() * MESSAGE_HEADER_BYTES <= messages.len());
            }
        }

        #[test]
        fn frames_round_trip_for_any_read_chunk_size(
            frames in proptest::collection::vec(proptest::collection::vec(body(), 0..5), 0..4),
            step in 1_usize..3000,
        ) {
            let mut bytes = Vec::new();
            let mut expected = Vec::new();
            for frame in frames {
                let messages: Vec<_> =
                    frame.into_iter().zip(0..).map(|(body, id)| request(id, body)).collect();
                bytes.extend(packed(&messages));
                expected.extend(messages.into_iter().map(|Message { role, kind, group, correlation, body }| {
                    Message { role, kind, group, correlation, body: Bytes::from(joined(&body)) }
                }));
            }
            prop_assert_eq!(decode(&bytes, step), Ok(expected));
        }

        #[test]
        fn a_flipped_bit_is_detected(body in body(), position in any::<prop::sample::Index>(), bit in 0_u8..8) {
            let message = request(1, body);
            let mut bytes = packed(std::slice::from_ref(&message));
            let position = position.index(bytes.len());
            bytes[position] ^= 1_u8 << bit;
            // A larger declared length makes the decoder wait for more bytes; any other corruption
            // is an error.
            let decoded = decode(&bytes, 4096);
            prop_assert!(decoded.is_err() || decoded == Ok(Vec::new()), "{decoded:?}");
        }
    }
}
