//! The produce, fetch and poll code that the HTTP APIs share.
//!
//! ```text
//!   produce    parsing a request body into an append
//!   fetch      a fetch from one partition
//!   poll       the next records of a group member, from several topics
//!   page       decoding fetched batches into a response, within limits
//!   selection  the topics and partitions named in a consumer group request
//! ```

mod fetch;
mod page;
mod poll;
mod produce;
mod selection;

pub(super) use fetch::{PartitionRecords, v2_page, wait};
pub(super) use page::{PageBounds, PageEnd, comma, fill};
pub(super) use poll::{GroupPage, PageLimits, PartitionPosition, next_of};
pub(super) use produce::read_records;
pub(super) use selection::{except, few, place_at, places, query_places, subscription};
