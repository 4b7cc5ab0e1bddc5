//! The limits of the HTTP interface. Each has a name, a default and a defined behaviour when it is
//! exceeded.

use server_core::client_limits::CallerLimits;
use std::time::Duration;

/// The limits of the HTTP interface. A status code in parentheses is the response when the limit is
/// exceeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of a request body as sent, in bytes (413).
    pub body_bytes_max: usize,
    /// Maximum decompressed size of a body or a batch, in bytes (413).
    pub inflated_bytes_max: usize,
    /// Maximum total bytes of request bodies being read or processed, counted as they arrive (429).
    pub bodies_bytes_max: usize,
    /// Maximum bytes of request bodies in flight per client address (429).
    pub bodies_bytes_per_address_max: usize,
    /// Maximum bytes of request bodies in flight per connection (429).
    pub bodies_bytes_per_connection_max: usize,
    /// Maximum total bytes of record responses that clients have not read yet, including batches
    /// decompressed for them. At the limit, the page ends early or the request fails with 429.
    pub answers_bytes_max: usize,
    /// Maximum bytes of buffered record responses per client address.
    pub answers_bytes_per_address_max: usize,
    /// Maximum bytes of buffered record responses per connection.
    pub answers_bytes_per_connection_max: usize,
    /// Maximum number of bodies and batches above 1 MiB that are decompressed concurrently. Others
    /// wait.
    pub inflations_max: usize,
    /// Maximum time to wait for a decompression permit (429).
    pub inflation_wait_max: Duration,
    /// Maximum size of an admin request body, in bytes (413).
    pub document_bytes_max: usize,
    /// Maximum nesting depth of a JSON value in a record (400).
    pub json_depth_max: usize,
    /// Maximum number of header fields in a request (431).
    pub headers_max: usize,
    /// Maximum total size of a request's header names and values, in bytes (431).
    pub header_bytes_max: usize,
    /// Maximum time that a connection may be idle or spend sending request headers before it is
    /// closed.
    pub head_time_max: Duration,
    /// Maximum pause between two chunks of a request body (408).
    pub body_pause_max: Duration,
    /// Maximum total time to receive a request body (408).
    pub body_time_max: Duration,
    /// Time within which a client must read `answer_progress_bytes` of a pending response, or be
    /// disconnected.
    pub answer_pause_max: Duration,
    /// Minimum number of response bytes that a client must read per `answer_pause_max`.
    pub answer_progress_bytes: usize,
    /// Maximum request bytes that are discarded after an early response, so that the client can
    /// read the response.
    pub linger_bytes_max: usize,
    /// Maximum total time spent discarding request bytes after an early response.
    pub linger_time_max: Duration,
    /// Maximum time to wait for more request bytes to discard after an early response.
    pub linger_pause_max: Duration,
    /// Maximum number of connections. Further ones wait in the kernel's accept queue until one
    /// closes.
    pub connections_max: usize,
    /// Maximum number of connections per client address. Further ones are closed immediately.
    pub connections_per_address_max: usize,
    /// Maximum number of write and admin requests in flight (429).
    pub requests_max: usize,
    /// Maximum number of write and admin requests in flight per client address (429).
    pub requests_per_address_max: usize,
    /// Maximum number of read requests in flight, including long polls (429).
    pub reads_max: usize,
    /// Maximum number of read requests in flight per client address (429).
    pub reads_per_address_max: usize,
    /// Maximum number of requests in flight on one HTTP/2 connection (429).
    pub requests_per_connection_max: usize,
    /// Maximum number of streams that follow a log (429).
    pub follows_max: usize,
    /// Maximum number of follow streams per client address (429).
    pub follows_per_address_max: usize,
    /// Maximum time that a fetch may ask to wait for records (400).
    pub wait_max: Duration,
    /// Maximum bytes of batches that one fetch may request (400).
    pub fetch_bytes_max: usize,
    /// Response size, in bytes, after which no more records are added to the page.
    pub page_bytes_max: usize,
    /// Maximum timeout that a produce or admin request may specify (400).
    pub timeout_max: Duration,
    /// Interval between heartbeats on a stream that follows a log.
    pub heartbeat: Duration,
    /// Time that requests in flight get to finish when the node shuts down.
    pub shutdown_grace: Duration,
}

const MIB: usize = 1024 * 1024;

impl Limits {
    /// The default limits of a node.
    pub const DEFAULT: Self = Self {
        body_bytes_max: 64 * MIB,
        inflated_bytes_max: 128 * MIB,
        bodies_bytes_max: 512 * MIB,
        // Enough for one body of the maximum size plus its decompressed form.
        bodies_bytes_per_connection_max: 192 * MIB,
        bodies_bytes_per_address_max: 256 * MIB,
        answers_bytes_max: 512 * MIB,
        answers_bytes_per_address_max: 320 * MIB,
        // Enough for a page of the maximum size whose last record decompresses to the maximum size.
        answers_bytes_per_connection_max: 256 * MIB,
        inflations_max: 2,
        inflation_wait_max: Duration::from_secs(10),
        document_bytes_max: 8 * MIB,
        json_depth_max: 128,
        headers_max: 100,
        header_bytes_max: 32 * 1024,
        head_time_max: Duration::from_mins(1),
        body_pause_max: Duration::from_secs(15),
        body_time_max: Duration::from_mins(5),
        answer_pause_max: Duration::from_secs(30),
        answer_progress_bytes: 64 * 1024,
        linger_bytes_max: 512 * MIB,
        linger_time_max: Duration::from_mins(1),
        linger_pause_max: Duration::from_secs(5),
        connections_max: 8192,
        connections_per_address_max: 6144,
        requests_max: 4096,
        requests_per_address_max: 3072,
        reads_max: 4096,
        reads_per_address_max: 3072,
        requests_per_connection_max: 128,
        follows_max: 1024,
        follows_per_address_max: 768,
        wait_max: Duration::from_secs(30),
        fetch_bytes_max: 64 * MIB,
        page_bytes_max: 64 * MIB,
        timeout_max: Duration::from_mins(2),
        heartbeat: Duration::from_secs(10),
        shutdown_grace: Duration::from_secs(10),
    };

    /// Returns the maximum number of streams of a key or a prefix (429). An idle one costs little
    /// more than its connection, and a quarter of the connections remains for other clients.
    pub(crate) fn key_streams_max(&self) -> usize {
        self.connections_max - self.connections_max / 4
    }

    /// Returns the limits that apply to a single client.
    pub(crate) fn caller_limits(&self) -> CallerLimits {
        CallerLimits {
            connections: self.connections_per_address_max,
            request_bytes: self.bodies_bytes_per_address_max,
            request_bytes_per_connection: self.bodies_bytes_per_connection_max,
            response_bytes: self.answers_bytes_per_address_max,
            response_bytes_per_connection: self.answers_bytes_per_connection_max,
            requests: self.requests_per_address_max,
            reads: self.reads_per_address_max,
            streams: self.follows_per_address_max,
            key_streams: self.connections_max.div_ceil(2),
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self::DEFAULT
    }
}
