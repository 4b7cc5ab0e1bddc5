//! A fetch from one partition, and its records in the form of REST Proxy v2.

use super::page::{Bounds, End, comma, fill};
use crate::broker::{Fetch, Fetched};
use crate::callers::Answer;
use crate::error::Error;
use crate::http::media::Media;
use crate::http::record::{Form, v2};
use crate::http::state::HttpState;
use bytes::BufMut;
use protocol::{PartitionId, TopicName};

/// A fetch that gives up waiting once the node is shutting down.
pub(in crate::http) async fn wait(state: &HttpState, fetch: Fetch) -> Result<Fetched, Error> {
    tokio::select! {
        biased;
        fetched = state.broker.replicas().fetch(fetch) => fetched,
        () = state.stopping.cancelled() => Err(HttpState::closing()),
    }
}

/// A partition's records on their way into an answer.
#[derive(Clone, Copy)]
pub(in crate::http) struct Source<'a> {
    /// The topic of the records.
    pub(in crate::http) topic: &'a TopicName,
    /// The partition of the records.
    pub(in crate::http) partition: PartitionId,
    /// The records, with what is known of the partition.
    pub(in crate::http) fetched: &'a Fetched,
}

/// The array of records that REST Proxy v2 answers with.
pub(in crate::http) fn v2_page(
    to: &mut Answer,
    media: Media,
    source: Source<'_>,
    bounds: Bounds,
) -> Result<End, Error> {
    let Source { topic, partition, fetched } = source;
    to.put_u8(b'[');
    let end = fill(to, fetched, bounds, |to, record, number| {
        comma(to, number);
        v2(to, Form::of(media), topic.as_str(), partition.0, record);
    })?;
    to.put_u8(b']');
    Ok(end)
}
