//! The data in flight on one direction of a connection over a long link.
//!
//! Bytes arrive in order, except that whole messages of the peer protocol may be late or lost. TCP
//! does neither, but a node observes both when handlers finish out of order, a queue is full, or a
//! connection is replaced.

use rand::RngExt;
use rand::rngs::StdRng;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::Instant;

/// The number of chunks and messages in flight at which the sender sees backpressure.
const IN_FLIGHT_MAX: usize = 256;
/// The longest delay of a late message, as a multiple of the link's latency.
const LATE_FACTOR_MAX: u32 = 6;
/// The size of a message header in the peer protocol. It ends with the length of the body.
const MESSAGE_HEADER_BYTES: usize = 22;

/// The properties of a link that has many chunks in flight at once.
#[derive(Debug, Clone, Copy, Default)]
pub struct Propagation {
    /// The one-way delay.
    pub latency: Duration,
    /// The number of messages per thousand that are late, so that others overtake them.
    pub late_permille: u32,
    /// The number of messages per thousand that are lost.
    pub lost_permille: u32,
}

/// The numbers of messages that a network has disturbed.
#[derive(Debug, Clone, Copy, Default)]
pub struct DisturbedMessages {
    /// Messages that were delayed beyond the latency of their link.
    pub late: u64,
    /// Messages that were dropped.
    pub lost: u64,
}

/// The data that was sent and has not arrived.
#[derive(Default)]
pub(crate) struct InFlight {
    /// Ordered by arrival time.
    queue: VecDeque<(Instant, Vec<u8>)>,
    /// The arrival of the last chunk that was not split into messages. It may be part of a frame,
    /// so nothing passes it.
    barrier: Option<Instant>,
}

impl InFlight {
    pub(crate) fn next_arrival(&self) -> Option<Instant> {
        self.queue.front().map(|(arrival, _)| *arrival)
    }

    pub(crate) fn has_room(&self) -> bool {
        self.queue.len() < IN_FLIGHT_MAX
    }

    pub(crate) fn pop(&mut self) -> Option<Vec<u8>> {
        self.queue.pop_front().map(|(_, bytes)| bytes)
    }

    /// Schedules the arrival of a chunk that is sent now.
    pub(crate) fn push(
        &mut self,
        chunk: &[u8],
        link: Propagation,
        rng: &mut StdRng,
        disturbed: &mut DisturbedMessages,
    ) {
        let on_time = Instant::now() + link.latency;
        let is_unreliable = link.late_permille + link.lost_permille > 0;
        let Some(messages) = is_unreliable.then(|| split_messages(chunk)).flatten() else {
            let arrival = self.queue.back().map_or(on_time, |(last, _)| on_time.max(*last));
            self.barrier = Some(arrival);
            self.queue.push_back((arrival, chunk.to_vec()));
            return;
        };
        for message in messages {
            if rng.random_ratio(link.lost_permille, 1000) {
                disturbed.lost += 1;
                continue;
            }
            let mut arrival = self.barrier.map_or(on_time, |barrier| barrier.max(on_time));
            if rng.random_ratio(link.late_permille, 1000) {
                disturbed.late += 1;
                arrival += link.latency * rng.random_range(1..LATE_FACTOR_MAX);
            }
            let index = self.queue.partition_point(|(other, _)| *other <= arrival);
            self.queue.insert(index, (arrival, frame(message)));
        }
    }
}

/// Returns the messages of a chunk, or `None` unless it consists of whole, non-empty, unencrypted
/// frames.
fn split_messages(mut chunk: &[u8]) -> Option<Vec<&[u8]>> {
    let length = |bytes: &[u8; 4]| usize::try_from(u32::from_le_bytes(*bytes)).unwrap();
    let mut messages = Vec::new();
    while !chunk.is_empty() {
        let (frame_bytes, rest) = chunk.split_first_chunk()?;
        let (checksum, rest) = rest.split_first_chunk()?;
        let (mut content, rest) = rest.split_at_checked(length(frame_bytes))?;
        if content.is_empty() || crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
            return None;
        }
        while !content.is_empty() {
            let body_bytes = length(content.get(..MESSAGE_HEADER_BYTES)?.last_chunk()?);
            messages.push(content.split_off(..MESSAGE_HEADER_BYTES + body_bytes)?);
        }
        chunk = rest;
    }
    Some(messages)
}

/// Wraps a message in a frame of its own.
fn frame(message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).unwrap().to_le_bytes();
    [length.as_slice(), &crc32c::crc32c(message).to_le_bytes(), message].concat()
}
