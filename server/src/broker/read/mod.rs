//! Reads that span several partitions of a topic. They are built on single-partition fetches and know no wire format.
//!
//! ```text
//!   topic_fetch   one fetch from several partitions
//!   search        a scan of a topic for the records that match a filter
//!   filter        the conditions of a search
//! ```

mod filter;
mod search;
mod topic_fetch;

pub(crate) use filter::{DecodedText, RecordFilter, SearchConditions};
pub(crate) use search::{PageMatcher, SearchStep, TopicSearch};
pub(crate) use topic_fetch::{PartitionReadResult, TopicFetch};
