//! `Fetch`: returns record batches as they are stored in the log. Fetch sessions (KIP-227) are not supported. The
//! response indicates that no session was created, so the client lists its partitions in every request.

use crate::broker::{Fetched, NotServed, PartitionHere, ReadHere, ReadLimits, WantedLeader};
use crate::error::ErrorKind;
use crate::kafka::errors;
use crate::kafka::lookup::{self, ResolvedTopic};
use crate::kafka::state::Client;
use crate::metadata::Placement;
use crate::security::Operation;
use crate::security::quota::Measured;
use protocol::kafka::fetch::{
    LeaderIdAndEpoch, NodeEndpoint, Partition, PartitionData, Request, Response, Topic,
    TopicResponse,
};
use protocol::kafka::{Batches, ErrorCode};
use raft::NodeId;
use std::time::Duration;

/// The longest wait for records.
const WAIT_MAX: Duration = Duration::from_mins(5);
/// The maximum number of record bytes in one response.
const BYTES_MAX: usize = 64 << 20;

/// The result of validating a requested partition before reading.
enum PartitionValidation {
    /// The partition will be read. The value is its index among the reads.
    Reads(usize),
    /// The partition has an error. The partition handle, if any, is used to report the current leader.
    Fails(ErrorCode, Option<PartitionHere>),
}

/// The partitions of a request and the results of reading them.
struct FetchReadResults {
    places: Vec<PartitionValidation>,
    reads: Vec<ReadHere>,
    found: Vec<Result<Fetched, NotServed>>,
}

/// Reads the requested partitions. Returns `None` if the client lost the permission to read one of them while it waited.
async fn read(client: &Client, request: &Request) -> Option<FetchReadResults> {
    let image = client.broker().cluster().metadata();
    let (mut reads, mut places, mut topics) = (Vec::new(), Vec::new(), Vec::new());
    for Topic { topic, topic_id, partitions } in &request.topics {
        let named = client.topic(&image, topic, *topic_id, Operation::Read);
        for partition in partitions {
            places.push(match place(client, &named, partition) {
                Ok(read) => {
                    reads.push(read);
                    PartitionValidation::Reads(reads.len() - 1)
                }
                Err((error, at)) => PartitionValidation::Fails(error, at),
            });
        }
        topics.extend(named.map(|named| named.name));
    }
    let has_error = places.iter().any(|place| matches!(place, PartitionValidation::Fails(..)));
    let positive = |number: i32| usize::try_from(number).unwrap_or(0);
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let wait_max = client.session_left().map_or(WAIT_MAX, |left| left.min(WAIT_MAX));
    let limits = ReadLimits {
        bytes_max: positive(request.max_bytes).min(BYTES_MAX),
        bytes_min: positive(request.min_bytes),
        // Errors are returned without waiting.
        wait: if has_error { Duration::ZERO } else { wait.min(wait_max) },
    };
    let found = tokio::select! {
        biased;
        () = client.until_unreadable(&image, &topics) => return None,
        found = client.broker().replicas().fetch_here(&reads, limits) => found,
    };
    let found = found.unwrap_or_else(|busy| {
        reads.iter().map(|_| Err(NotServed::Failed(busy.clone()))).collect()
    });
    Some(FetchReadResults { places, reads, found })
}

/// Handles a `Fetch` request.
pub(in crate::kafka) async fn fetch(client: &Client, version: i16, request: Request) -> Response {
    if request.session_epoch > 0 {
        let error_code = ErrorCode::FETCH_SESSION_ID_NOT_FOUND.0;
        return Response { error_code, ..Response::default() };
    }
    let FetchReadResults { places, reads, found } = loop {
        if let Some(read) = read(client, &request).await {
            break read;
        }
    };
    let mut found = found.into_iter();
    let mut places = places.iter();
    let mut moved = Vec::new();
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let (at, data) = match places.next() {
                Some(PartitionValidation::Reads(read)) => {
                    let at = reads.get(*read).map(|read| &read.at);
                    let data = found.next().map(answered);
                    (at, data.unwrap_or_else(|| failed(ErrorCode::UNKNOWN_SERVER_ERROR)))
                }
                Some(PartitionValidation::Fails(error, at)) => {
                    (at.as_ref(), not_read(client, *error, at.as_ref()))
                }
                None => (None, failed(ErrorCode::UNKNOWN_SERVER_ERROR)),
            };
            moved.push(at.filter(|_| data.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER.0));
            client.state.metrics.error("Fetch", ErrorCode(data.error_code));
            PartitionData { partition_index: partition.partition, ..data }
        });
        TopicResponse {
            partitions: partitions.collect(),
            topic: topic.topic,
            topic_id: topic.topic_id,
        }
    });
    let mut response = Response { responses: topics.collect(), ..Response::default() };
    response.throttle_time_ms = client.charge(Measured::Fetched, records_bytes(&response));
    if version >= 12 {
        let partitions = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
        let moved = moved.into_iter().zip(partitions);
        name_leaders(client, moved.filter_map(|(at, data)| Some((at?, data))).collect()).await;
    }
    response.node_endpoints = (version >= 16).then(|| leaders(client, &response));
    response
}

fn records_bytes(response: &Response) -> usize {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.flat_map(|data| &data.records.0).map(bytes::Bytes::len).sum()
}

fn place(
    client: &Client,
    named: &Result<ResolvedTopic, ErrorCode>,
    partition: &Partition,
) -> Result<ReadHere, (ErrorCode, Option<PartitionHere>)> {
    let replicas = client.broker().replicas();
    let named = named.as_ref().map_err(|error| (*error, None))?;
    let at = replicas.partition_here(&named.name, lookup::partition(partition.partition));
    let at = at.map_err(|error| (errors::of_partition(&error), None))?;
    check_epoch(client, &at, partition.current_leader_epoch)
        .map_err(|error| (error, Some(at.clone())))?;
    let Ok(offset) = u64::try_from(partition.fetch_offset) else {
        return Err((ErrorCode::OFFSET_OUT_OF_RANGE, None));
    };
    let bytes_max = usize::try_from(partition.partition_max_bytes).unwrap_or(0);
    Ok(ReadHere { at, offset, bytes_max })
}

/// Compares the client's leader epoch for a partition with the current one (KIP-320).
pub(in crate::kafka) fn check_epoch(
    client: &Client,
    at: &PartitionHere,
    said: i32,
) -> Result<(), ErrorCode> {
    let led = client.broker().replicas().leader_of(at);
    let Some((_, term)) = led.filter(|_| said >= 0) else { return Ok(()) };
    match said.cmp(&lookup::epoch(term)) {
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Less => Err(ErrorCode::FENCED_LEADER_EPOCH),
        std::cmp::Ordering::Greater => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
    }
}

fn failed(error: ErrorCode) -> PartitionData {
    PartitionData { error_code: error.0, high_watermark: -1, ..PartitionData::default() }
}

/// Returns the response entry of a partition that failed validation.
fn not_read(client: &Client, error: ErrorCode, at: Option<&PartitionHere>) -> PartitionData {
    let led = at.filter(|_| error == ErrorCode::FENCED_LEADER_EPOCH);
    let led = led.and_then(|at| client.broker().replicas().leader_of(at));
    PartitionData { current_leader: led.map(named), ..failed(error) }
}

fn answered(found: Result<Fetched, NotServed>) -> PartitionData {
    let found = match found {
        Ok(found) => found,
        Err(NotServed::Failed(error)) if error.kind == ErrorKind::Busy => {
            // Return no records and no error. The client will fetch again.
            return PartitionData { high_watermark: -1, ..PartitionData::default() };
        }
        Err(why) => return failed(errors::not_served(&why)),
    };
    let end = lookup::offset(found.tail.high_watermark);
    PartitionData {
        high_watermark: end,
        last_stable_offset: end,
        log_start_offset: lookup::offset(found.tail.log_start),
        records: Batches(
            found.batches.into_iter().map(protocol::batch::RecordBatch::into_bytes).collect(),
        ),
        ..PartitionData::default()
    }
}

/// Fills in the current leader of each partition that this node no longer leads (KIP-951).
async fn name_leaders(client: &Client, moved: Vec<(&PartitionHere, &mut PartitionData)>) {
    if moved.is_empty() {
        return;
    }
    let placed: Vec<&Placement> = moved.iter().map(|(at, _)| at.placement()).collect();
    let leaders = client.broker().replicas().leaders(&placed, WantedLeader::Elsewhere).await;
    for (at, data) in moved {
        data.current_leader = leaders.get(&at.placement().group).copied().map(named);
    }
}

fn named((leader, term): (NodeId, u64)) -> LeaderIdAndEpoch {
    LeaderIdAndEpoch { leader_id: lookup::node_id(leader), leader_epoch: lookup::epoch(term) }
}

/// Returns the endpoints of the leaders that the response refers to.
fn leaders(client: &Client, response: &Response) -> Vec<NodeEndpoint> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let mut named: Vec<i32> =
        partitions.filter_map(|it| Some(it.current_leader.as_ref()?.leader_id)).collect();
    if named.is_empty() {
        return Vec::new();
    }
    named.sort_unstable();
    let image = client.broker().cluster().metadata();
    let brokers = client.brokers(&image).into_iter();
    let named = brokers.filter(|at| named.binary_search(&at.node).is_ok());
    named
        .map(|at| NodeEndpoint { node_id: at.node, host: at.host, port: at.port, rack: at.rack })
        .collect()
}
