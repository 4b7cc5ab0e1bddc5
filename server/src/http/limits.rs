//! The limits of the HTTP interface. Each has a name, a default and a clear answer when it is met.

use crate::callers::CallerLimits;
use std::time::Duration;

/// The limits of the HTTP interface, with the answer that each gives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of a request body as it arrives: 413.
    pub body_bytes_max: usize,
    /// Bytes a body, or a compressed batch, inflates to: 413.
    pub inflated_bytes_max: usize,
    /// Bytes of all bodies being read or worked on, counted as they arrive: 429.
    pub bodies_bytes_max: usize,
    /// Of these, bytes of the bodies of one address: 429.
    pub bodies_bytes_per_address_max: usize,
    /// Of these, bytes of the bodies of one connection: 429.
    pub bodies_bytes_per_connection_max: usize,
    /// Bytes of all answers with records until their readers took them, and of what is inflated for them:
    /// the page ends, or 429.
    pub answers_bytes_max: usize,
    /// Of these, bytes of the answers to one address.
    pub answers_bytes_per_address_max: usize,
    /// Of these, bytes of the answers on one connection.
    pub answers_bytes_per_connection_max: usize,
    /// Bodies and batches of more than a mebibyte that are inflated at the same time; others wait.
    pub inflations_max: usize,
    /// How long one of them may wait for its turn: 429.
    pub inflation_wait_max: Duration,
    /// Bytes of a body that administers, and has no records: 413.
    pub document_bytes_max: usize,
    /// How deep a JSON value of a record is nested: 400.
    pub json_depth_max: usize,
    /// Header fields of a request: 431.
    pub headers_max: usize,
    /// Bytes of their names and values: 431.
    pub header_bytes_max: usize,
    /// How long a connection may be idle or take to send a request's head; it is closed then.
    pub head_time_max: Duration,
    /// How long a body may pause: 408.
    pub body_pause_max: Duration,
    /// How long a body may take in all: 408.
    pub body_time_max: Duration,
    /// How long a caller may take next to nothing of an answer that waits; the connection is closed then.
    pub answer_pause_max: Duration,
    /// So many bytes are more than next to nothing.
    pub answer_progress_bytes: usize,
    /// Bytes of a request that was answered early which are passed over, so that the answer is read.
    pub linger_bytes_max: usize,
    /// How long they are passed over.
    pub linger_time_max: Duration,
    /// How long they may pause meanwhile.
    pub linger_pause_max: Duration,
    /// Connections; further ones wait in the kernel's queue until one closes.
    pub connections_max: usize,
    /// Of these, connections of one address; further ones are closed at once.
    pub connections_per_address_max: usize,
    /// Requests being answered that write or administer: 429.
    pub requests_max: usize,
    /// Of these, requests of one address: 429.
    pub requests_per_address_max: usize,
    /// Requests being answered that read, and may wait for something to come: 429.
    pub reads_max: usize,
    /// Of these, requests of one address: 429.
    pub reads_per_address_max: usize,
    /// Requests being answered on one connection (HTTP/2): 429.
    pub requests_per_connection_max: usize,
    /// Streams that follow a log: 429.
    pub follows_max: usize,
    /// Of these, streams to one address: 429.
    pub follows_per_address_max: usize,
    /// How long a fetch may wait for records: 400.
    pub wait_max: Duration,
    /// Bytes of batches that one fetch may ask for: 400.
    pub fetch_bytes_max: usize,
    /// Bytes after which an answer takes no further record: the page ends there.
    pub page_bytes_max: usize,
    /// How long a produce or an admin request may ask to take: 400.
    pub timeout_max: Duration,
    /// How often a stream that follows a log says that it lives.
    pub heartbeat: Duration,
    /// How long requests may go on once the node is shutting down.
    pub shutdown_grace: Duration,
}

const MIB: usize = 1024 * 1024;

impl Limits {
    /// The limits of a node that was not told otherwise.
    pub const DEFAULT: Self = Self {
        body_bytes_max: 64 * MIB,
        inflated_bytes_max: 128 * MIB,
        bodies_bytes_max: 512 * MIB,
        // One body of the largest size, and what it inflates to.
        bodies_bytes_per_connection_max: 192 * MIB,
        bodies_bytes_per_address_max: 256 * MIB,
        answers_bytes_max: 512 * MIB,
        answers_bytes_per_address_max: 320 * MIB,
        // A page of the largest size whose last record inflates to the most there is.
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

    /// What one caller may take.
    pub(crate) fn of_caller(&self) -> CallerLimits {
        CallerLimits {
            connections: self.connections_per_address_max,
            bodies_bytes: self.bodies_bytes_per_address_max,
            bodies_bytes_per_connection: self.bodies_bytes_per_connection_max,
            answers_bytes: self.answers_bytes_per_address_max,
            answers_bytes_per_connection: self.answers_bytes_per_connection_max,
            requests: self.requests_per_address_max,
            reads: self.reads_per_address_max,
            follows: self.follows_per_address_max,
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self::DEFAULT
    }
}
