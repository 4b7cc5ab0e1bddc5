//! The response to a poll: records of several topics, in any format. Each partition contributes as many records as fit.
//! The rest do not count as delivered, and are returned by the next poll.

use super::page::{PageBounds, PageEnd, comma, fill};
use crate::broker::{Delivered, Poll, Polled, PolledPartition};
use crate::client_limits::{Budget, ResponseBuffer};
use crate::error::Error;
use crate::http::auth::RequestPrincipal;
use crate::http::codec::media::Media;
use crate::http::codec::record::{JsonRecordFormat, native_of, v2};
use crate::http::state::HttpState;
use bytes::BufMut;
use serde::Serialize;
use utoipa::ToSchema;

/// The format and limits of one poll response.
#[derive(Debug, Clone)]
pub(in crate::http) struct PageLimits {
    /// The media type of the records.
    pub(in crate::http) media: Media,
    /// The limits at which the page ends.
    pub(in crate::http) bounds: PageBounds,
    /// The memory budget that the page is charged to.
    pub(in crate::http) budget: Budget,
}

/// The offsets of one partition after a delivery.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub(in crate::http) struct PartitionPosition {
    /// The topic that the partition belongs to.
    topic: String,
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
pub(in crate::http) struct GroupPage {
    pub(in crate::http) to: ResponseBuffer,
    pub(in crate::http) stands: Vec<PartitionPosition>,
    pub(in crate::http) records: u64,
    /// The generation of the group.
    pub(in crate::http) generation: u32,
}

impl GroupPage {
    /// Renders as many records as fit. Returns the page and the next offset of each partition, in the order of
    /// `polled`.
    pub(in crate::http) fn fill(
        polled: &Polled,
        room: &PageLimits,
    ) -> Result<(Self, Vec<u64>), Error> {
        let generation = polled.assignment.generation;
        let to = ResponseBuffer::new(&room.budget);
        let mut page = Self { to, stands: Vec::new(), records: 0, generation };
        let mut ends = Vec::with_capacity(polled.partitions.len());
        for partition in &polled.partitions {
            let mut bounds = room.bounds;
            bounds.records_max = bounds.records_max.saturating_sub(page.records);
            if page.to.len() >= bounds.page_bytes_max {
                bounds.records_max = 0;
            }
            bounds.page_bytes_max = bounds.page_bytes_max.saturating_sub(page.to.len());
            ends.push(page.add(room.media, partition, bounds)?);
        }
        Ok((page, ends))
    }

    fn add(
        &mut self,
        media: Media,
        PolledPartition { at, found }: &PolledPartition,
        bounds: PageBounds,
    ) -> Result<u64, Error> {
        let (topic, partition, before) = (at.topic.as_str(), at.partition.0, self.records);
        let filled = fill(&mut self.to, found, bounds, |to, record, number| match media {
            Media::V2Json | Media::V2Binary | Media::V2Text => {
                comma(to, before + number);
                v2(to, JsonRecordFormat::of(media), topic, partition, record);
            }
            Media::Ndjson | Media::EventStream => {
                native_of(to, topic, partition, record);
                to.put_u8(b'\n');
            }
            Media::Json | Media::V2 | Media::Octets | Media::Batches => {
                comma(to, before + number);
                native_of(to, topic, partition, record);
            }
        });
        let end = PageEnd::unless_busy(filled, found.from, before)?;
        self.records += end.records;
        self.stands.push(PartitionPosition {
            topic: topic.to_owned(),
            partition,
            next_offset: end.next,
            high_watermark: found.tail.high_watermark,
            log_start_offset: found.tail.log_start,
        });
        Ok(end.next)
    }
}

/// Polls for a member's next records, and stops waiting when the node shuts down.
pub(in crate::http) async fn next_of(
    state: &HttpState,
    who: &RequestPrincipal,
    poll: Poll,
    room: PageLimits,
) -> Result<Delivered<GroupPage>, Error> {
    let page = |polled: &Polled| {
        who.check_polled(state, polled)?;
        GroupPage::fill(polled, &room)
    };
    tokio::select! {
        biased;
        polled = state.broker.groups().poll(poll, page) => polled,
        () = state.stopping.cancelled() => Err(HttpState::closing()),
    }
}
