//! `GET /v1/topics/{topic}/counts`: the number of records in each partition.

use crate::codec::offset;
use crate::derives::IntoParams;
use crate::extract::{QueryParams, TopicPath};
use crate::state::HttpState;
use axum::Json;
use axum::extract::State;
use futures::{StreamExt, TryStreamExt, stream};
use protocol::api::{Isolation, RecordCount, RecordCounts};
use protocol::{PartitionId, TopicPartition};
use serde::Deserialize;
use server_broker::FetchFrom;
use server_core::error::{Error, ErrorKind};
use server_core::fan_out::FanOut;
use server_core::maps::CollectMap;
use std::collections::BTreeMap;

/// The maximum number of partitions that one request counts concurrently.
const COUNTS_IN_FLIGHT_MAX: usize = 64;

/// The query parameters of a count.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(super) struct CountParams {
    /// The partitions to count, each with its start: an offset, `earliest`, or `-N` for its last N
    /// records. By default, all partitions are counted from their beginning.
    #[param(example = "0:15,1:-100")]
    offsets: Option<String>,
}

/// Counts the records of a topic.
///
/// Transaction markers, aborted records and records that compaction has removed take offsets, but
/// are not counted. Neither are the records at or after the first open transaction.
#[openapi_macros::operation(
    get, path = "/v1/topics/{topic}/counts", tag = "topics",
    params(TopicPath, CountParams),
    responses((status = 200, description = "The number of records in each partition", body = RecordCounts))
)]
pub(super) async fn counts(
    State(state): State<HttpState>,
    TopicPath(topic): TopicPath,
    QueryParams(query): QueryParams<CountParams>,
) -> Result<Json<RecordCounts>, Error> {
    let image = state.broker.cluster().metadata();
    let partition_count = image.topic(&topic)?.partition_count();
    let starts = match &query.offsets {
        Some(text) => parse_starts(text)?,
        None => (0..partition_count).map(|partition| (partition, Start::Offset(0))).collect_map(),
    };
    for partition in starts.keys() {
        image.partition(&topic, PartitionId(*partition))?;
    }
    let counts = stream::iter(starts).map(|(partition, start)| {
        count(&state, TopicPartition::new(topic.clone(), PartitionId(partition)), start)
    });
    let mut response = RecordCounts::default();
    response.partitions = counts.in_order(COUNTS_IN_FLIGHT_MAX).try_collect().await?;
    Ok(Json(response))
}

/// Where a count begins.
#[derive(Clone, Copy)]
enum Start {
    Offset(u64),
    Last(u64),
}

async fn count(state: &HttpState, at: TopicPartition, start: Start) -> Result<RecordCount, Error> {
    let replicas = state.broker.replicas();
    let counted = async {
        let offset = match start {
            Start::Offset(offset) => offset,
            Start::Last(count) => replicas.offset_of_last(&at, count, Isolation::Committed).await?,
        };
        let counted = replicas.count_from(&at, offset).await?;
        Ok::<_, Error>((offset.max(counted.log_start), counted.records.iter().sum()))
    };
    match counted.await {
        Err(error) if !error.row().retriable => Err(error),
        counted => Ok(RecordCount::new(at.partition.0, counted.ok())),
    }
}

fn parse_starts(text: &str) -> Result<BTreeMap<u32, Start>, Error> {
    let parse = |item: &str| {
        let invalid = || {
            let message = format!(
                "offsets: {item:?} is not a partition and a start, such as 0:15, 0:earliest or 0:-100"
            );
            Error::new(ErrorKind::InvalidRequest, message)
        };
        let (partition, start) = item.split_once(':').ok_or_else(invalid)?;
        let start = match offset::parse(start)? {
            FetchFrom::Offset(offset) => Start::Offset(offset),
            FetchFrom::Earliest => Start::Offset(0),
            FetchFrom::Last(count) => Start::Last(count),
            FetchFrom::Latest | FetchFrom::Timestamp(_) => return Err(invalid()),
        };
        Ok((partition.parse().ok().ok_or_else(invalid)?, start))
    };
    text.split(',').map(parse).collect()
}
