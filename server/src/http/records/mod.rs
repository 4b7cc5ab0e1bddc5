//! Producing, fetching and polling, as far as the dialects share them.
//!
//! ```text
//!   produce    the body of a request, read into an append
//!   fetch      a fetch from one partition
//!   poll       the next records of a group member, from several topics
//!   page       fetched batches, decoded into an answer within its limits
//!   selection  the topics and partitions that a request about a group names
//! ```

mod fetch;
mod page;
mod poll;
mod produce;
mod selection;

pub(super) use fetch::{Source, v2_page, wait};
pub(super) use page::{Bounds, End, comma, fill};
pub(super) use poll::{GroupPage, PageLimits, PartitionPosition, next_of};
pub(super) use produce::read_records;
pub(super) use selection::{except, few, place_at, places, query_places, subscription};
