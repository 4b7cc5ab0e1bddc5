//! The events that a client program prints, one JSON object a line.

use serde::Deserialize;

/// An event of a client program. The names of producers, groups and consumers are unique across
/// programs.
///
/// A record's value is `PRODUCER:SEQUENCE`. Each producer numbers its records from 0 and sends them
/// to the partitions in turn.
#[derive(Debug, Clone, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(super) enum Event {
    /// The program runs a producer. Only an idempotent one is checked for order and duplicates.
    Producer { producer: String, idempotent: bool },
    /// The program runs a consumer in a group.
    Consumer { consumer: String, group: String },
    /// The program has announced all its producers and consumers.
    Ready,
    /// A producer is about to send a record.
    Sent { producer: String, sequence: u64 },
    /// The cluster has acknowledged a record. librdkafka does not always know the offset of a
    /// retried record.
    Acknowledged { producer: String, sequence: u64, partition: u32, offset: Option<u64> },
    /// The client has given up on a record.
    SendFailed { producer: String, sequence: u64, error: String },
    /// A producer has stopped sending after the harness's stop request.
    Stopped { producer: String },
    /// A consumer has received a record.
    Read { consumer: String, partition: u32, offset: u64, value: String },
    /// The client has reported an error from which it recovers by itself.
    Recoverable { source: String, error: String },
    /// The client has reported an error that ends an ordinary application.
    Fatal { source: String, error: String },
}
