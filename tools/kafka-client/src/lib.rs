//! Read-only connections to Kafka brokers, with TLS and SASL from a `client.properties` file.
//!
//! ```text
//!   pool        bounded sets of connections, and the APIs that may be called
//!   connection  one connection: version negotiation
//!   transport   frames over any stream, with timeouts and a size limit; the benchmark and the
//!               tests use it too
//!   frame       request and response headers, without I/O
//!   tls         verification of server certificates
//!   sasl        PLAIN, SCRAM and OAUTHBEARER
//!   config      `client.properties`, in the spellings of Java and librdkafka
//! ```
//!
//! The caller routes requests, retries them and interprets the error codes in responses. No error,
//! warning or `Debug` output of this crate contains a secret.

mod config;
mod connection;
mod error;
pub mod frame;
mod pool;
mod sasl;
mod tls;
mod transport;

pub use config::Config;
pub use error::{Error, ErrorKind};
pub use pool::Pool;
pub use transport::{Failure, Stream, Transport};
