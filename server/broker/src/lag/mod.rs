//! The definition of a consumer group's lag. Descriptions of groups and the samples behind the
//! metrics both take it from here.
//!
//! ```text
//!   definition    the offset from which a partition's records are lag
//!   first_reads   the recent first requests of Kafka consumers, which show where they started
//!   start_table   the start offsets that follow from them, on this node's disk
//!   read_starts   collects the first requests from all brokers, and shares the start offsets
//!   trend         whether a group works off its lag
//! ```

mod definition;
mod first_reads;
mod read_starts;
mod start_table;
mod trend;

pub(crate) use definition::{Commits, LagStart, Policy};
pub use definition::{Position, ReadStart, lag_start};
pub use first_reads::{ConnectionReads, MemberKeys};
pub use read_starts::{GetFirstReads, ReadStarts, ShareReadStarts};
pub use trend::Reading;
pub(crate) use trend::{Symptoms, Trend, Trends};
