//! Fetching from one partition, and rendering the records in the REST Proxy v2 format.

use super::page::{PageBounds, PageEnd, fill_page, write_separator};
use crate::broker::{Fetch, Fetched, ReadSource, long_poll};
use crate::client_limits::ResponseBuffer;
use crate::error::Error;
use crate::http::codec::media::MediaType;
use crate::http::codec::record::{JsonRecordFormat, v2};
use crate::http::state::HttpState;
use crate::partition::PartitionRead;
use bytes::BufMut;
use protocol::api::Isolation;
use protocol::{PartitionId, TopicName};

/// Runs a fetch, and stops waiting for it when the node shuts down.
pub(in crate::http) async fn fetch_until_shutdown(
    state: &HttpState,
    source: ReadSource,
    fetch: Fetch,
    isolation: Isolation,
) -> Result<PartitionRead, Error> {
    tokio::select! {
        biased;
        read = long_poll(state.broker.replicas(), source, fetch, isolation) => read,
        () = state.stopping.cancelled() => Err(HttpState::shutting_down_error()),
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
    buf: &mut ResponseBuffer,
    media: MediaType,
    source: PartitionRecords<'_>,
    bounds: PageBounds,
) -> Result<PageEnd, Error> {
    let PartitionRecords { topic, partition, fetched } = source;
    buf.put_u8(b'[');
    let end = fill_page(buf, fetched, bounds, |buf, record, index| {
        write_separator(buf, index);
        v2(buf, JsonRecordFormat::from_media_type(media), topic.as_str(), partition.0, record);
    })?;
    buf.put_u8(b']');
    Ok(end)
}
