//! `Fetch`: returns record batches as they are stored in the log. With a
//! [session](crate::fetch_session), it reads only the partitions that may have changed.
//!
//! A leader redirects a client with a rack to an in-sync follower in that rack (KIP-392). A
//! follower that cannot serve a read sends the client back. It never reports `OFFSET_OUT_OF_RANGE`,
//! on which sarama stops consuming.

use crate::errors;
use crate::fetch_session::{FetchSession, Watcher};
use crate::lookup::{self, ResolvedTopic};
use crate::state::Client;
use futures::FutureExt;
use protocol::api::Isolation;
use protocol::kafka::ErrorCode;
use protocol::kafka::fetch::{
    AbortedTransaction, LeaderIdAndEpoch, NodeEndpoint, Partition, PartitionData, Request,
    Response, Topic, TopicResponse,
};
use raft::NodeId;
use server_broker::{
    Backlog, LeaderRequirement, LocalFetched, LocalPartition, LocalRead, NotServed, ReadLimits,
    ReadSource,
};
use server_core::error::ErrorKind;
use server_core::metadata::Placement;
use server_core::partition::{PartitionRead, StableEnds};
use server_core::security::Operation;
use server_core::security::quota::QuotaKind;
use std::time::Duration;
use tokio::time::Instant;

/// The longest wait for records.
const WAIT_MAX: Duration = Duration::from_mins(5);
/// The maximum number of record bytes in one response.
const BYTES_MAX: usize = 64 << 20;

/// The result of validating a requested partition before reading.
enum PartitionValidation {
    /// The partition will be read. The value is its index among the reads.
    Valid(usize),
    /// The client should read from this follower. The offsets are those of the leader.
    Redirected(NodeId, StableEnds),
    /// The partition has an error. The partition handle, if any, is used to report the current
    /// leader.
    Invalid(ErrorCode, Option<LocalPartition>),
}

/// The partitions of a request and the results of reading them.
struct FetchReadResults {
    validations: Vec<PartitionValidation>,
    reads: Vec<LocalRead>,
    fetched: LocalFetched,
}

/// Reads the requested partitions, or those that the session selects. Returns `None` if the read
/// must start again, because the client has lost a permission or a parked partition has changed
/// during the wait.
async fn read_partitions(
    client: &Client,
    request: &mut Request,
    mut session: Option<&mut FetchSession>,
    started: Instant,
) -> Option<FetchReadResults> {
    let image = client.broker().cluster().metadata();
    if let Some(session) = &mut session {
        // The watchers of parked partitions report neither a lost quorum nor a follower that the
        // client could now use, so an unsettled session reads all partitions periodically.
        let is_settled =
            client_rack(request).is_none() && client.broker().replicas().all_leaders_have_quorum();
        session.select_partitions(request, image.revision(), is_settled);
    }
    let mut reads = Vec::new();
    let mut validations = Vec::new();
    let mut topics = Vec::new();
    let replicas = client.broker().replicas();
    let rack = client_rack(request);
    let redirect = |read: &LocalRead| {
        replicas.redirect_to_follower(read, rack?, |node| client.address(&image, node).is_some())
    };
    for Topic { topic, topic_id, partitions } in &request.topics {
        let resolved = client.authorize_topic(&image, topic, *topic_id, Operation::Read);
        for partition in partitions {
            validations.push(match validate_partition(client, &resolved, partition) {
                Ok(read) => {
                    if let Some((follower, ends)) = redirect(&read) {
                        PartitionValidation::Redirected(follower, ends)
                    } else {
                        reads.push(read);
                        PartitionValidation::Valid(reads.len() - 1)
                    }
                }
                Err((error, handle)) => PartitionValidation::Invalid(error, handle),
            });
        }
        topics.extend(resolved.map(|resolved| resolved.name));
    }
    let may_wait =
        validations.iter().all(|validation| matches!(validation, PartitionValidation::Valid(_)));
    let non_negative = |number: i32| usize::try_from(number).unwrap_or(0);
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let wait = wait.min(WAIT_MAX).saturating_sub(started.elapsed());
    let wait_max = client.session_remaining().unwrap_or(wait);
    let affordable = (client.response_budget().free() / 2).max(2);
    let limits = ReadLimits {
        bytes_max: non_negative(request.max_bytes).min(BYTES_MAX).min(affordable),
        // The fetch must not wait for more than it may return.
        bytes_min: non_negative(request.min_bytes).min(affordable / 2),
        // Errors and redirects are returned without waiting.
        wait: if may_wait { wait.min(wait_max) } else { Duration::ZERO },
    };
    let isolation = lookup::isolation(request.isolation_level);
    let source = replicas.read_source(rack);
    let interrupt = session.map(|session| session.changed().boxed());
    let results = tokio::select! {
        biased;
        () = client.until_unreadable(&image, &topics) => return None,
        results = replicas.read_local_until(source, &reads, limits, isolation, interrupt) => results.transpose()?,
    };
    let fetched = results.unwrap_or_else(|busy| LocalFetched {
        results: reads.iter().map(|_| Err(NotServed::Failed(busy.clone()))).collect(),
        ..LocalFetched::default()
    });
    Some(FetchReadResults { validations, reads, fetched })
}

/// Returns the `client.rack` of the consumer, if it has one.
fn client_rack(request: &Request) -> Option<&str> {
    Some(request.rack_id.as_str()).filter(|rack| !rack.is_empty())
}

/// Handles a `Fetch` request. Also returns the batches that the response streams, in its order.
pub(crate) async fn fetch(
    client: &Client,
    version: i16,
    mut request: Request,
) -> (Response, Vec<Backlog>) {
    let budget = &client.state.metrics.memory.fetch_sessions;
    let begun = FetchSession::begin(&mut client.fetch_session.lock(), version, &request, budget);
    let mut session = match begun {
        Ok(session) => session,
        Err(error) => {
            client.state.metrics.record_error("Fetch", error);
            return (Response { error_code: error.0, ..Response::default() }, Vec::new());
        }
    };
    let started = Instant::now();
    let read = loop {
        if let Some(read) = read_partitions(client, &mut request, session.as_mut(), started).await {
            break read;
        }
    };
    let watchers = session.as_ref().map(|_| watch_caught_up(client, &request, &read));
    let (mut response, backlogs) = respond(client, version, request, read).await;
    if let Some((mut session, watchers)) = session.zip(watchers) {
        session.finish(&mut response, watchers);
        *client.fetch_session.lock() = Some(session);
    }
    (response, backlogs)
}

/// Returns a watcher for each requested partition that this node leads and that has nothing more to
/// read.
fn watch_caught_up(
    client: &Client,
    request: &Request,
    read: &FetchReadResults,
) -> Vec<Option<Watcher>> {
    let isolation = lookup::isolation(request.isolation_level);
    let watch = |validation: &PartitionValidation| {
        let PartitionValidation::Valid(index) = validation else { return None };
        let LocalRead { at, offset, .. } = read.reads.get(*index)?;
        let result = read.fetched.results.get(*index)?.as_ref().ok()?;
        if *offset < result.end(isolation) {
            return None;
        }
        client.broker().replicas().watch_ends(at, result)
    };
    read.validations.iter().map(watch).collect()
}

async fn respond(
    client: &Client,
    version: i16,
    request: Request,
    read: FetchReadResults,
) -> (Response, Vec<Backlog>) {
    let FetchReadResults { validations, reads, fetched } = read;
    let LocalFetched { results, backlogs, memory: _memory } = fetched;
    let isolation = lookup::isolation(request.isolation_level);
    let source = client.broker().replicas().read_source(client_rack(&request));
    let mut results = results.into_iter();
    let mut validations = validations.iter();
    let mut moved = Vec::new();
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| {
            let (handle, data) = match validations.next() {
                Some(PartitionValidation::Valid(read)) => {
                    let handle = reads.get(*read).map(|read| &read.at);
                    let data = results.next().map(|read| partition_data(read, isolation));
                    let mut data =
                        data.unwrap_or_else(|| error_data(ErrorCode::UNKNOWN_SERVER_ERROR));
                    data.records.streamed_bytes = backlogs.get(read).map_or(0, Backlog::bytes);
                    (handle, data)
                }
                Some(PartitionValidation::Redirected(follower, ends)) => {
                    let empty = partition_data(Ok(PartitionRead::empty(0, *ends)), isolation);
                    let preferred_read_replica = lookup::node_id(*follower);
                    (None, PartitionData { preferred_read_replica, ..empty })
                }
                Some(PartitionValidation::Invalid(error, handle)) => {
                    (handle.as_ref(), validation_error_data(client, *error, handle.as_ref()))
                }
                None => (None, error_data(ErrorCode::UNKNOWN_SERVER_ERROR)),
            };
            moved.push(handle.filter(|_| data.error_code == ErrorCode::NOT_LEADER_OR_FOLLOWER.0));
            client.state.metrics.record_error("Fetch", ErrorCode(data.error_code));
            PartitionData { partition_index: partition.partition, ..data }
        });
        TopicResponse {
            partitions: partitions.collect(),
            topic: topic.topic,
            topic_id: topic.topic_id,
        }
    });
    let mut response = Response { responses: topics.collect(), ..Response::default() };
    response.throttle_time_ms = client.charge(QuotaKind::Fetched, records_bytes(&response));
    if version >= 12 || source == ReadSource::LocalRack {
        let partitions = response.responses.iter_mut().flat_map(|topic| &mut topic.partitions);
        let moved = moved.into_iter().zip(partitions);
        set_current_leaders(
            client,
            source,
            moved.filter_map(|(handle, data)| Some((handle?, data))).collect(),
        )
        .await;
    }
    response.node_endpoints = (version >= 16).then(|| leader_endpoints(client, &response));
    (response, backlogs.into_values().collect())
}

fn records_bytes(response: &Response) -> usize {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|data| data.records.bytes()).sum()
}

fn validate_partition(
    client: &Client,
    resolved: &Result<ResolvedTopic, ErrorCode>,
    partition: &Partition,
) -> Result<LocalRead, (ErrorCode, Option<LocalPartition>)> {
    let replicas = client.broker().replicas();
    let resolved = resolved.as_ref().map_err(|error| (*error, None))?;
    let handle = replicas.resolve_partition(&resolved.name, lookup::partition(partition.partition));
    let handle = handle.map_err(|error| (errors::of_partition(&error), None))?;
    check_epoch(client, &handle, partition.current_leader_epoch)
        .map_err(|error| (error, Some(handle.clone())))?;
    let Ok(offset) = u64::try_from(partition.fetch_offset) else {
        return Err((ErrorCode::OFFSET_OUT_OF_RANGE, None));
    };
    let bytes_max = usize::try_from(partition.partition_max_bytes).unwrap_or(0);
    let starts = client.broker().groups().read_starts();
    let reader = (client.client_id(), client.host.as_str());
    starts.record_fetch(reader, &client.reads, handle.placement().group, offset);
    Ok(LocalRead { at: handle, offset, bytes_max })
}

/// Compares the client's leader epoch for a partition with the current one (KIP-320).
pub(crate) fn check_epoch(
    client: &Client,
    handle: &LocalPartition,
    client_epoch: i32,
) -> Result<(), ErrorCode> {
    let leadership = client.broker().replicas().leader_of(handle);
    let Some((_, term)) = leadership.filter(|_| client_epoch >= 0) else { return Ok(()) };
    match client_epoch.cmp(&lookup::epoch(term)) {
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Less => Err(ErrorCode::FENCED_LEADER_EPOCH),
        std::cmp::Ordering::Greater => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
    }
}

fn error_data(error: ErrorCode) -> PartitionData {
    PartitionData { error_code: error.0, high_watermark: -1, ..PartitionData::default() }
}

/// Returns the response entry of a partition that failed validation.
fn validation_error_data(
    client: &Client,
    error: ErrorCode,
    handle: Option<&LocalPartition>,
) -> PartitionData {
    let leadership = handle.filter(|_| error == ErrorCode::FENCED_LEADER_EPOCH);
    let leadership = leadership.and_then(|handle| client.broker().replicas().leader_of(handle));
    PartitionData {
        current_leader: leadership.map(|(leader, term)| leader_id_and_epoch(leader, term)),
        ..error_data(error)
    }
}

fn partition_data(read: Result<PartitionRead, NotServed>, isolation: Isolation) -> PartitionData {
    let PartitionRead { fetched, last_stable_offset, aborted } = match read {
        Ok(read) => read,
        Err(NotServed::Failed(error)) if error.kind == ErrorKind::Busy => {
            // Return no records and no error. The client will fetch again.
            return PartitionData { high_watermark: -1, ..PartitionData::default() };
        }
        Err(error) => return error_data(errors::of_fetch(&error)),
    };
    let aborted = aborted.iter().map(|transaction| AbortedTransaction {
        producer_id: transaction.producer_id,
        first_offset: lookup::offset(transaction.first_offset),
    });
    PartitionData {
        high_watermark: lookup::offset(fetched.tail.high_watermark),
        last_stable_offset: lookup::offset(last_stable_offset),
        // List aborted transactions only for committed reads, because some clients drop their
        // records whatever the isolation level.
        aborted_transactions: (isolation == Isolation::Committed).then(|| aborted.collect()),
        log_start_offset: lookup::offset(fetched.tail.log_start),
        records: fetched
            .batches
            .into_iter()
            .map(protocol::batch::RecordBatch::into_bytes)
            .collect(),
        ..PartitionData::default()
    }
}

/// Fills in the current leader of each partition that this node no longer leads (KIP-951).
///
/// A client that may have been redirected here also gets the leader as its preferred replica. After
/// the error alone, franz-go and older versions of librdkafka stay with the follower for as long as
/// the leader is unchanged.
async fn set_current_leaders(
    client: &Client,
    source: ReadSource,
    moved: Vec<(&LocalPartition, &mut PartitionData)>,
) {
    if moved.is_empty() {
        return;
    }
    let placements: Vec<&Placement> = moved.iter().map(|(handle, _)| handle.placement()).collect();
    let leaders =
        client.broker().replicas().leaders(&placements, LeaderRequirement::Elsewhere).await;
    for (handle, data) in moved {
        let current = leaders.get(&handle.placement().group).copied();
        data.current_leader = current.map(|(leader, term)| leader_id_and_epoch(leader, term));
        // A follower that is cut off cannot confirm any leader, so it names the last one that it
        // knew.
        if source == ReadSource::LocalRack
            && let Some((leader, _)) =
                current.or_else(|| client.broker().replicas().leader_of(handle))
            && leader != client.id()
        {
            data.preferred_read_replica = lookup::node_id(leader);
        }
    }
}

fn leader_id_and_epoch(leader: NodeId, term: u64) -> LeaderIdAndEpoch {
    LeaderIdAndEpoch { leader_id: lookup::node_id(leader), leader_epoch: lookup::epoch(term) }
}

/// Returns the endpoints of the leaders that the response refers to.
fn leader_endpoints(client: &Client, response: &Response) -> Vec<NodeEndpoint> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let mut leaders: Vec<i32> =
        partitions.filter_map(|it| Some(it.current_leader.as_ref()?.leader_id)).collect();
    if leaders.is_empty() {
        return Vec::new();
    }
    leaders.sort_unstable();
    let image = client.broker().cluster().metadata();
    let brokers = client.brokers(&image).into_iter();
    let leaders = brokers.filter(|address| leaders.binary_search(&address.node).is_ok());
    leaders
        .map(|address| NodeEndpoint {
            node_id: address.node,
            host: address.host,
            port: address.port,
            rack: address.rack,
        })
        .collect()
}
