//! The response to a poll: records of several topics, in any format. Each partition contributes as
//! many records as fit. The rest do not count as delivered, and are returned by the next poll.

use super::decode::{Decoded, DecodedPage, PageDecoder};
use super::incarnation::Incarnation;
use super::page::{PageBounds, PageEnd, write_separator};
use crate::auth::RequestPrincipal;
use crate::codec::media::MediaType;
use crate::codec::record::{JsonRecordFormat, native_with_topic, v2_decoded};
use crate::decoding::Decode;
use crate::derives::ToSchema;
use crate::state::HttpState;
use axum::http::{HeaderMap, HeaderValue, Uri, header};
use bytes::BufMut;
use protocol::TopicPartition;
use serde::Serialize;
use server_broker::{Delivered, Poll, Polled, PolledPartition, ReadSource};
use server_core::client_limits::{Budget, ResponseBuffer};
use server_core::error::Error;
use uuid::Uuid;

/// The format and limits of one poll response.
#[derive(Debug, Clone)]
pub(crate) struct PageLimits {
    /// The media type of the records.
    pub(crate) media: MediaType,
    /// The limits at which the page ends.
    pub(crate) bounds: PageBounds,
    /// The memory budget that the page is charged to.
    pub(crate) budget: Budget,
}

/// The offsets of one partition after a delivery.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub(crate) struct PartitionPosition {
    /// The topic that the partition belongs to.
    topic: String,
    /// The id of that topic. Send it with a commit of `next_offset`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    topic_id: Option<Uuid>,
    /// The number of the partition within its topic.
    partition: u32,
    /// The offset after the last record of this delivery.
    next_offset: u64,
    /// The offset after the last committed record of the partition.
    high_watermark: u64,
    /// The first offset that can be read.
    log_start_offset: u64,
}

/// The records of one delivery, and the offsets of each partition after it.
#[derive(Debug)]
pub(crate) struct GroupPage {
    pub(crate) buf: ResponseBuffer,
    pub(crate) positions: Vec<PartitionPosition>,
    pub(crate) records: u64,
    /// The generation of the group.
    pub(crate) generation: u32,
    /// The member's partitions if the page has no records, and otherwise none.
    pub(crate) idle: Vec<TopicPartition>,
}

/// The request that confirms a delivery and polls for the next.
pub(crate) struct NextPoll {
    pub(crate) delivery: u64,
    /// The path and the query.
    pub(crate) target: String,
}

impl NextPoll {
    /// Repeats the request to `uri` with another `delivery`.
    pub(crate) fn new(uri: &Uri, delivery: u64) -> Self {
        let own = format!("delivery={delivery}");
        let parameters = uri.query().unwrap_or_default().split('&');
        let kept = parameters.filter(|it| !it.is_empty() && !it.starts_with("delivery="));
        let query: Vec<&str> = kept.chain([own.as_str()]).collect();
        Self { delivery, target: format!("{}?{}", uri.path(), query.join("&")) }
    }

    pub(crate) fn add_headers(&self, headers: &mut HeaderMap) {
        headers.insert("delivery", self.delivery.into());
        if let Ok(link) = HeaderValue::try_from(format!("<{}>; rel=\"next\"", self.target)) {
            headers.insert(header::LINK, link);
        }
    }
}

impl GroupPage {
    /// Renders as many records as fit. Returns the page and the next offset of each partition, in
    /// the order of `polled`.
    pub(crate) fn fill(
        polled: &Polled,
        decoded: &Decoded,
        limits: &PageLimits,
    ) -> Result<(Self, Vec<u64>), Error> {
        let generation = polled.assignment.generation;
        let buf = ResponseBuffer::new(&limits.budget);
        let mut page =
            Self { buf, positions: Vec::new(), records: 0, generation, idle: Vec::new() };
        let mut next_offsets = Vec::with_capacity(polled.partitions.len());
        for (index, partition) in polled.partitions.iter().enumerate() {
            let mut bounds = limits.bounds;
            bounds.records_max = bounds.records_max.saturating_sub(page.records);
            if page.buf.len() >= bounds.page_bytes_max {
                bounds.records_max = 0;
            }
            bounds.page_bytes_max = bounds.page_bytes_max.saturating_sub(page.buf.len());
            next_offsets.push(page.add(limits.media, partition, decoded.page(index), bounds)?);
        }
        if page.records == 0 {
            page.idle = polled.assignment.assigned.iter().cloned().collect();
        }
        Ok((page, next_offsets))
    }

    fn add(
        &mut self,
        media: MediaType,
        PolledPartition { at, found }: &PolledPartition,
        decoded: DecodedPage<'_>,
        bounds: PageBounds,
    ) -> Result<u64, Error> {
        let topic = at.topic.as_str();
        let partition = at.partition.0;
        let preceding = self.records;
        let filled =
            decoded.fill(
                &mut self.buf,
                found,
                bounds,
                |buf, record, decodings, index| match media {
                    MediaType::V2Json | MediaType::V2Binary | MediaType::V2Text => {
                        write_separator(buf, preceding + index);
                        let format = JsonRecordFormat::from_media_type(media);
                        v2_decoded(buf, format, topic, partition, record, decodings);
                    }
                    MediaType::Ndjson | MediaType::EventStream => {
                        native_with_topic(buf, topic, partition, record, decodings);
                        buf.put_u8(b'\n');
                    }
                    MediaType::Json | MediaType::V2 | MediaType::Octets | MediaType::Batches => {
                        write_separator(buf, preceding + index);
                        native_with_topic(buf, topic, partition, record, decodings);
                    }
                },
            );
        let end = PageEnd::empty_if_busy(filled, found.from, preceding)?;
        self.records += end.records;
        self.positions.push(PartitionPosition {
            topic: topic.to_owned(),
            topic_id: None,
            partition,
            next_offset: end.next,
            high_watermark: found.tail.high_watermark,
            log_start_offset: found.tail.log_start,
        });
        Ok(end.next)
    }
}

/// Polls for a member's next records, and stops waiting when the node shuts down.
pub(crate) async fn poll_page(
    state: &HttpState,
    principal: &RequestPrincipal,
    poll: Poll,
    source: ReadSource,
    limits: PageLimits,
    decode: Option<Decode>,
) -> Result<Delivered<GroupPage>, Error> {
    let page_decoder = PageDecoder::new(decode, state);
    let prepare = |polled: &Polled| {
        let pages = polled.partitions.iter().map(|it| (&it.at.topic, &it.found));
        page_decoder.decode(pages, limits.bounds, u64::MAX, &limits.budget)
    };
    let render = |polled: &Polled, decoded: Decoded| {
        principal.check_polled(state, polled)?;
        let (mut page, next_offsets) = GroupPage::fill(polled, &decoded, &limits)?;
        for (position, polled) in page.positions.iter_mut().zip(&polled.partitions) {
            // The poll starts again if the topic is gone.
            let topic = Incarnation::of(state, &polled.at.topic).ok();
            position.topic_id = topic.map(|topic| topic.id);
        }
        Ok((page, next_offsets))
    };
    tokio::select! {
        biased;
        polled = state.broker.groups().poll_prepared(poll, source, prepare, render) => polled,
        () = state.stopping.cancelled() => Err(HttpState::shutting_down_error()),
    }
}
