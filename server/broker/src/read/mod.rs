//! Reads that take several single-partition fetches. They know no wire format.
//!
//! ```text
//!   long_poll     a fetch that keeps waiting when it finds only holes
//!   topic_fetch   one fetch from several partitions
//!   wait          the wait for records in any of several partitions
//!   gather        the concurrent reads of one response
//!   search        a scan of a topic for the records that match a filter
//!   filter        the conditions of a search
//!   caseless      the comparison of text without regard to case
//!   json_value    the comparison of JSON by value
//! ```

mod caseless;
mod filter;
mod gather;
mod json_value;
mod long_poll;
mod search;
mod topic_fetch;
mod wait;

pub use filter::{DecodedText, RecordFilter, SearchConditions};
pub(super) use gather::{CONCURRENT_READS_MAX, Gather};
pub use long_poll::long_poll;
pub(super) use long_poll::{ends_wait, has_records};
pub use search::{MissingPartition, OnMissing, PageMatcher, SearchStep, TopicSearch};
pub use topic_fetch::{PartitionReadResult, TopicFetch};
pub use wait::{Holes, Wait};
