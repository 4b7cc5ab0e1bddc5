//! The memory limits and timeouts of a transport.

use super::lane::PerClass;
use std::time::Duration;

/// The handshake timeout, measured from the first SYN to the acceptor's response, or from the
/// accept to the end of the handshake. It is longer than the first retransmission of a lost SYN (1
/// s).
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time without data, while a request is outstanding, after which the peer counts as hung. The
/// peer sends four heartbeats in this period, so a slow handler is not mistaken for a hung process.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// The time without data after which an inbound connection is closed. The dialler sends four empty
/// frames in this period.
pub const SILENCE_MAX: Duration = Duration::from_mins(1);
/// The heartbeat interval of an idle control connection. The empty frames let peers detect a
/// stopped process within tenths of a second. A node that leads many groups sends Raft heartbeats
/// more often than this anyway.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);
/// How long a frame may take from its first byte to its last.
pub const FRAME_TIME_MAX: Duration = Duration::from_mins(1);
/// The maximum number of inbound connections in the handshake phase. Beyond it, the oldest is
/// closed.
pub const HANDSHAKES_MAX: usize = 256;
/// The maximum number of inbound connections in the handshake phase from one IP address.
pub const HANDSHAKES_PER_ADDRESS_MAX: usize = 128;
/// The maximum number of established inbound connections. Each peer needs up to ten.
pub const CONNECTIONS_MAX: usize = 1024;
/// The maximum number of established inbound connections from one IP address: enough for thirty
/// nodes on one machine.
pub const CONNECTIONS_PER_ADDRESS_MAX: usize = 256;
/// The minimum delay after a failed connection attempt.
pub const REDIAL_WAIT_MIN: Duration = Duration::from_millis(50);
/// The maximum delay after a failed connection attempt. A peer that returns without connecting to
/// this node is found within a second.
pub const REDIAL_WAIT_MAX: Duration = Duration::from_secs(1);
/// The send queue limit of a control connection: the votes and heartbeats of several hundred
/// groups.
pub const CONTROL_QUEUE_BYTES_MAX: usize = 1 << 20;
/// The send queue limit of a data connection: a fraction of a second of disk bandwidth.
pub const DATA_QUEUE_BYTES_MAX: usize = 64 << 20;
/// The send queue limit of a catch-up connection: a few full `AppendEntries` requests.
pub const CATCH_UP_QUEUE_BYTES_MAX: usize = 16 << 20;
/// The send queue limit of a call connection. It matches that of a data connection, because it
/// carries produce requests.
pub const CALL_QUEUE_BYTES_MAX: usize = 64 << 20;
/// The send queue limit of a read connection: several thousand requests.
pub const READ_QUEUE_BYTES_MAX: usize = 4 << 20;
/// The maximum number of requests served concurrently per connection: two for each of 500 groups.
pub const REQUESTS_IN_FLIGHT_MAX: usize = 1024;
/// The maximum size of the request bodies being served across all control connections.
pub const CONTROL_REQUEST_BYTES_MAX: usize = 4 << 20;
/// The maximum size of the request bodies being served across all data connections.
pub const DATA_REQUEST_BYTES_MAX: usize = 64 << 20;
/// The maximum size of the request bodies being served across all catch-up connections.
pub const CATCH_UP_REQUEST_BYTES_MAX: usize = 16 << 20;
/// The maximum size of the request bodies being served across all call connections.
pub const CALL_REQUEST_BYTES_MAX: usize = 64 << 20;
/// The maximum size of the request bodies being served across all read connections.
pub const READ_REQUEST_BYTES_MAX: usize = 16 << 20;
/// The memory budget for partially received frames larger than [`SMALL_FRAME_BYTES`], across all
/// inbound connections of a class: two frames of the maximum size.
pub const FRAME_BYTES_MAX: usize = 128 << 20;
/// The largest frame that is exempt from the frame memory budget.
pub const SMALL_FRAME_BYTES: usize = 64 << 10;
/// The reply queue limit of one connection: a handful of full fetch responses.
pub const REPLY_QUEUE_BYTES_MAX: usize = 16 << 20;

/// The limits of one transport. A single message larger than a byte limit is still admitted on its
/// own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The timeout for connecting and completing the handshake.
    pub handshake_timeout: Duration,
    /// How long a peer may be silent with a reply outstanding, and how long a write may stall.
    pub idle_timeout: Duration,
    /// How long an inbound connection may be silent.
    pub silence_max: Duration,
    /// The heartbeat interval of an idle control connection.
    pub sign_of_life: Duration,
    /// How long a frame may take from its first byte to its last.
    pub frame_time_max: Duration,
    /// The maximum number of inbound connections in the handshake phase.
    pub greetings_max: usize,
    /// The maximum number of inbound connections in the handshake phase from one IP address.
    pub greetings_per_address_max: usize,
    /// The maximum number of established inbound connections.
    pub connections_max: usize,
    /// The maximum number of established inbound connections from one IP address.
    pub connections_per_address_max: usize,
    /// The minimum delay after a failed connection attempt.
    pub redial_wait_min: Duration,
    /// The maximum delay after a failed connection attempt. The delay doubles up to this value.
    pub redial_wait_max: Duration,
    /// The send queue limit per connection, in bytes.
    pub queue_bytes_max: PerClass<usize>,
    /// The maximum number of requests served concurrently per connection.
    pub requests_in_flight_max: usize,
    /// The maximum size of the request bodies being served across all connections of a class.
    pub request_bytes_max: PerClass<usize>,
    /// The memory budget for partially received frames across all inbound connections of a class.
    pub frame_bytes_max: usize,
    /// The reply queue limit per connection, in bytes.
    pub reply_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            handshake_timeout: HANDSHAKE_TIMEOUT,
            idle_timeout: IDLE_TIMEOUT,
            silence_max: SILENCE_MAX,
            sign_of_life: HEARTBEAT_INTERVAL,
            frame_time_max: FRAME_TIME_MAX,
            greetings_max: HANDSHAKES_MAX,
            greetings_per_address_max: HANDSHAKES_PER_ADDRESS_MAX,
            connections_max: CONNECTIONS_MAX,
            connections_per_address_max: CONNECTIONS_PER_ADDRESS_MAX,
            redial_wait_min: REDIAL_WAIT_MIN,
            redial_wait_max: REDIAL_WAIT_MAX,
            queue_bytes_max: PerClass {
                control: CONTROL_QUEUE_BYTES_MAX,
                data: DATA_QUEUE_BYTES_MAX,
                catch_up: CATCH_UP_QUEUE_BYTES_MAX,
                call: CALL_QUEUE_BYTES_MAX,
                read: READ_QUEUE_BYTES_MAX,
            },
            requests_in_flight_max: REQUESTS_IN_FLIGHT_MAX,
            request_bytes_max: PerClass {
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
