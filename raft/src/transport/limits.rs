//! The memory limits and timeouts of a transport.

use super::lane::PerLane;
use std::time::Duration;

/// From the first SYN to the acceptor's answer, and from an accept to the greeting's last byte.
/// Longer than a lost SYN's first retransmission (1 s).
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// After this silence, with a request outstanding, the peer counts as hung. The peer's heartbeat comes
/// four times as often, so a slow handler is not taken for a hung process.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// After this silence an inbound connection is ended. Its dialler sends an empty frame four times as often.
pub const SILENCE_MAX: Duration = Duration::from_mins(1);
/// A dialler of the control lane that has nothing to send sends an empty frame after that time, so that its peers see within
/// tenths of a second that its process no longer runs. A node that leads many groups has heartbeats to send more often.
pub const SIGN_OF_LIFE: Duration = Duration::from_millis(200);
/// How long a frame may take from its first byte to its last.
pub const FRAME_TIME_MAX: Duration = Duration::from_mins(1);
/// Inbound connections that have not greeted yet: beyond it the one that has taken longest is ended.
pub const GREETINGS_MAX: usize = 256;
/// The same for one address.
pub const GREETINGS_PER_ADDRESS_MAX: usize = 128;
/// Inbound connections that have greeted: up to ten a peer.
pub const CONNECTIONS_MAX: usize = 1024;
/// The same for one address: a cluster of thirty nodes on one machine.
pub const CONNECTIONS_PER_ADDRESS_MAX: usize = 256;
/// The shortest wait after a failed dial.
pub const REDIAL_WAIT_MIN: Duration = Duration::from_millis(50);
/// The longest: a peer that returns without dialling us is found within a second.
pub const REDIAL_WAIT_MAX: Duration = Duration::from_secs(1);
/// Requests that wait for the socket, per connection: some hundred groups' votes and heartbeats.
pub const CONTROL_QUEUE_BYTES_MAX: usize = 1 << 20;
/// Requests that wait for the socket, per connection: a fraction of a second of a disk's bandwidth.
pub const DATA_QUEUE_BYTES_MAX: usize = 64 << 20;
/// Requests that wait for the socket, per connection: a few full `AppendEntries`.
pub const CATCH_UP_QUEUE_BYTES_MAX: usize = 16 << 20;
/// Requests that wait for the socket, per connection: as for data, since produces are forwarded.
pub const CALL_QUEUE_BYTES_MAX: usize = 64 << 20;
/// Requests that wait for the socket, per connection: some thousand questions.
pub const READ_QUEUE_BYTES_MAX: usize = 4 << 20;
/// Requests of one connection that are being served at once: two for each of 500 groups.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 1024;
/// Bodies being served at once, over all connections of the control lane.
pub const CONTROL_REQUEST_BYTES_MAX: usize = 4 << 20;
/// Bodies being served at once, over all connections of the data lane.
pub const DATA_REQUEST_BYTES_MAX: usize = 64 << 20;
/// Bodies being served at once, over all connections of the catch-up lane.
pub const CATCH_UP_REQUEST_BYTES_MAX: usize = 16 << 20;
/// Bodies being served at once, over all connections of the call lane.
pub const CALL_REQUEST_BYTES_MAX: usize = 64 << 20;
/// Bodies being served at once, over all connections of the read lane.
pub const READ_REQUEST_BYTES_MAX: usize = 16 << 20;
/// Frames that are larger than [`SMALL_FRAME_BYTES`] and have begun to arrive, over all inbound connections
/// of a lane: two of the largest.
pub const FRAME_BYTES_MAX: usize = 128 << 20;
/// A frame up to here needs no room of its own.
pub const SMALL_FRAME_BYTES: usize = 64 << 10;
/// Replies of one connection that wait for the socket: a handful of full fetch pages.
pub const REPLY_QUEUE_BYTES_MAX: usize = 16 << 20;

/// The bounds of one transport. A bound in bytes yields to a single message that is larger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// How long connecting and greeting may take.
    pub handshake_timeout: Duration,
    /// How long a peer that owes an answer may be silent, and a write may make no progress.
    pub idle_timeout: Duration,
    /// How long an inbound connection may be silent.
    pub silence_max: Duration,
    /// How long the control lane may be without a frame to a peer.
    pub sign_of_life: Duration,
    /// How long a frame may take from its first byte to its last.
    pub frame_time_max: Duration,
    /// Inbound connections that have not greeted yet.
    pub greetings_max: usize,
    /// The same for one address.
    pub greetings_per_address_max: usize,
    /// Inbound connections that have greeted.
    pub connections_max: usize,
    /// The same for one address.
    pub connections_per_address_max: usize,
    /// The shortest wait after a failed dial.
    pub redial_wait_min: Duration,
    /// The longest; the wait doubles up to here.
    pub redial_wait_max: Duration,
    /// Requests that wait for the socket, per connection.
    pub queue_bytes_max: PerLane<usize>,
    /// Requests of one connection that are being served at once.
    pub requests_in_flight_max: usize,
    /// Bodies being served at once, over all connections of a lane.
    pub request_bytes_max: PerLane<usize>,
    /// Frames that have begun to arrive, over all inbound connections of a lane.
    pub frame_bytes_max: usize,
    /// Replies of one connection that wait for the socket.
    pub reply_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            handshake_timeout: HANDSHAKE_TIMEOUT,
            idle_timeout: IDLE_TIMEOUT,
            silence_max: SILENCE_MAX,
            sign_of_life: SIGN_OF_LIFE,
            frame_time_max: FRAME_TIME_MAX,
            greetings_max: GREETINGS_MAX,
            greetings_per_address_max: GREETINGS_PER_ADDRESS_MAX,
            connections_max: CONNECTIONS_MAX,
            connections_per_address_max: CONNECTIONS_PER_ADDRESS_MAX,
            redial_wait_min: REDIAL_WAIT_MIN,
            redial_wait_max: REDIAL_WAIT_MAX,
            queue_bytes_max: PerLane {
                control: CONTROL_QUEUE_BYTES_MAX,
                data: DATA_QUEUE_BYTES_MAX,
                catch_up: CATCH_UP_QUEUE_BYTES_MAX,
                call: CALL_QUEUE_BYTES_MAX,
                read: READ_QUEUE_BYTES_MAX,
            },
            requests_in_flight_max: REQUESTS_IN_FLIGHT_MAX,
            request_bytes_max: PerLane {
                control: CONTROL_REQUEST_BYTES_MAX,
                data: DATA_REQUEST_BYTES_MAX,
                catch_up: CATCH_UP_REQUEST_BYTES_MAX,
                call: CALL_REQUEST_BYTES_MAX,
                read: READ_REQUEST_BYTES_MAX,
            },
            frame_bytes_max: FRAME_BYTES_MAX,
            reply_bytes_max: REPLY_QUEUE_BYTES_MAX,
        }
    }
}
