//! The produce, fetch and poll code that the HTTP APIs share.
//!
//! ```text
//!   produce    parsing a request body into an append
//!   submit     appending the records of a request, once per idempotency key
//!   fetch      a fetch from one partition
//!   poll       the next records of a group member, from several topics
//!   page       decoding fetched batches into a response, within limits
//!   decode     decoding the records of a response with their schemas
//!   encode     encoding the records of a request with schemas
//!   selection  the topics and partitions named in a consumer group request
//!   incarnation  the check that an offset belongs to the current topic of a name
//! ```

mod decode;
mod encode;
mod fetch;
mod incarnation;
mod page;
mod poll;
mod produce;
mod selection;
mod submit;

pub(super) use decode::{Decoded, DecodedPage, PageDecoder};
pub(super) use encode::{Encoder, ProxySchema, push_encoded};
pub(super) use fetch::{PartitionRecords, fetch_until_shutdown, v2_page};
pub(super) use incarnation::{Incarnation, Tag, recreated};
pub(super) use page::{
    PageBounds, PageEnd, fill_page, record_bytes, reserve_record, write_separator,
};
pub(super) use poll::{GroupPage, NextPoll, PageLimits, PartitionPosition, poll_page};
pub(super) use produce::{hold_results, parse_raw_record};
pub(super) use selection::{
    apply_exclusion, check_selection_size, parse_partition_list, subscription, topic_partition,
    topic_partitions,
};
pub(super) use submit::{BodyFormat, Sent, Submission, Submitted};
