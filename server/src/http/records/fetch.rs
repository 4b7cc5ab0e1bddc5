//! Fetching from one partition, and rendering the records in the REST Proxy v2 format.

use super::page::{PageBounds, PageEnd, comma, fill};
use crate::broker::{Fetch, Fetched};
use crate::client_limits::ResponseBuffer;
use crate::error::Error;
use crate::http::codec::media::Media;
use crate::http::codec::record::{JsonRecordFormat, v2};
use crate::http::state::HttpState;
use bytes::BufMut;
use protocol::{PartitionId, TopicName};

/// Runs a fetch, and stops waiting for it when the node shuts down.
pub(in crate::http) async fn wait(state: &HttpState, fetch: Fetch) -> Result<Fetched, Error> {
    tokio::select! {
        biased;
        fetched = state.broker.replicas().fetch(fetch) => fetched,
        () = state.stopping.cancelled() => Err(HttpState::closing()),
    }
}

/// The fetched records of one partition, ready to be rendered.
#[derive(Clone, Copy)]
pub(in crate::http) struct PartitionRecords<'a> {
    /// The topic of the records.
    pub(in crate::http) topic: &'a TopicName,
    /// The partition of the records.
    pub(in crate::http) partition: PartitionId,
    /// The fetched batches and the partition's offsets.
    pub(in crate::http) fetched: &'a Fetched,
}

/// Writes the records as a REST Proxy v2 array.
pub(in crate::http) fn v2_page(
    to: &mut ResponseBuffer,
    media: Media,
    source: PartitionRecords<'_>,
    bounds: PageBounds,
) -> Result<PageEnd, Error> {
    let PartitionRecords { topic, partition, fetched } = source;
    to.put_u8(b'[');
    let end = fill(to, fetched, bounds, |to, record, number| {
        comma(to, number);
        v2(to, JsonRecordFormat::of(media), topic.as_str(), partition.0, record);
    })?;
    to.put_u8(b']');
    Ok(end)
}
