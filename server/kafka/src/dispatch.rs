//! Dispatch of a request to its handler, by the API key and version in its header.

use super::api::{
    acls, cluster, config_resources, configs, fetch, groups, metadata, offsets, produce, producers,
    quotas, reassignments, sasl, share, topics, transactions, versions,
};
use super::close_reason::CloseReason;
use super::frames::Frame;
use super::measure::RequestTiming;
use super::output::ResponseBuffers;
use super::state::Client;
use bytes::Bytes;
use futures::future::BoxFuture;
use protocol::kafka::{self as api, ApiRow, Request, RequestHeader, encode, find_api};
use server_broker::Backlog;
use server_core::client_limits::{MemoryReservation, timed};
use std::future::ready;
use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The maximum time that a response waits for memory while clients are slow to read earlier
/// responses.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between attempts to reserve memory for a response.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// An encoded response. It is empty if the client expects none.
#[derive(Default)]
pub(super) struct EncodedResponse {
    bytes: Vec<Bytes>,
    /// The batches that take the place of the empty chunks.
    backlogs: Vec<Backlog>,
    /// The memory of the client and of the node, held until the response is written.
    reservations: Option<[MemoryReservation; 2]>,
    /// The request's timing, which is completed when the response is written.
    timing: Option<RequestTiming>,
}

impl EncodedResponse {
    pub(super) fn write(self, buffers: &mut ResponseBuffers) {
        buffers.extend(self.bytes, self.backlogs, self.reservations.into_iter().flatten());
        buffers.push_timing(self.timing);
    }
}

/// Decodes a request header and rejects unsupported APIs and versions. `ApiVersions` is accepted in
/// any version, because its response lists the supported ones.
pub(super) fn read_header(frame: &Bytes) -> Result<(RequestHeader, Bytes), CloseReason> {
    let (header, body) = RequestHeader::decode(frame.clone())?;
    let is_supported = find_api(header.key).is_some_and(|api| {
        versions::SUPPORTED_APIS.contains(&api.key) && (api.min..=api.max).contains(&header.version)
    });
    if is_supported || header.key == api::api_versions::Request::KEY {
        return Ok((header, body));
    }
    Err(CloseReason::UnsupportedVersion { key: header.key, version: header.version })
}

/// The future of a request handler, which resolves to the response body.
type HandlerFuture<'a> = BoxFuture<'a, Result<Vec<Bytes>, CloseReason>>;

/// Dispatches to handlers that take the client, the version and the request. Handler time counts
/// against the client's quota, except for the `uncounted` APIs, whose responses have no throttle
/// time. Each handler is boxed separately because a single combined future is slow to compile.
macro_rules! handlers {
    ($client:ident, $key:ident, $version:ident, $body:ident;
        uncounted { $($other:ident => $uncounted_handler:path,)* } $($api:ident => $handler:path,)*) => {
        match $key {
            $( api::$other::Request::KEY => Box::pin(async move {
                let request = api::$other::Request::decode($body, $version)?;
                let response = $uncounted_handler($client, $version, request).await;
                Ok(encode(&response, $version, $version >= api::$other::Request::FLEXIBLE))
            }), )*
            $( api::$api::Request::KEY => Box::pin(async move {
                let request = api::$api::Request::decode($body, $version)?;
                let (mut response, busy) = timed(pin!($handler($client, $version, request))).await;
                response.throttle_time_ms = response.throttle_time_ms.max($client.charge_time(busy));
                Ok(encode(&response, $version, $version >= api::$api::Request::FLEXIBLE))
            }), )*
            key => Box::pin(ready(Err(CloseReason::UnsupportedVersion { key, version: $version }))),
        }
    };
}

/// Handles a request and returns its response, recording the time spent in each stage.
pub(super) async fn handle_request(
    client: &Client,
    header: RequestHeader,
    body: Bytes,
    frame: Frame,
    order: produce::ProduceOrdering,
) -> Result<EncodedResponse, CloseReason> {
    let stages = RequestTiming::begin(client, &frame);
    let name = find_api(header.key).map_or("unknown", |api: &ApiRow| api.name);
    let correlation_id = header.correlation_id;
    client.current_api.store(header.key, Ordering::Relaxed);
    let response = stages.scope(respond(client, header, name, body, order)).await?;
    Ok(EncodedResponse {
        timing: Some(RequestTiming::response_ready(stages, name, correlation_id)),
        ..response
    })
}

async fn respond(
    client: &Client,
    header: RequestHeader,
    name: &'static str,
    body: Bytes,
    order: produce::ProduceOrdering,
) -> Result<EncodedResponse, CloseReason> {
    client.wait_for_throttle().await;
    let started = Instant::now();
    let received = body.len();
    client.first_client_id.get_or_init(|| header.client_id.clone().unwrap_or_default());
    let mut backlogs = Vec::new();
    let response = match header.key {
        api::fetch::Request::KEY => {
            Box::pin(handle_fetch(client, header.version, body, &mut backlogs)).await?
        }
        api::produce::Request::KEY => {
            match handle_produce(client, header.version, body, order).await? {
                Some(response) => response,
                None => return Ok(EncodedResponse::default()),
            }
        }
        api::api_versions::Request::KEY => versions::versions(client, &header, body)?,
        key => handle(client, key, header.version, body).await?,
    };
    if header.key == api::sasl_authenticate::Request::KEY {
        client.audit_login();
    }
    let streamed_bytes = backlogs.iter().map(Backlog::bytes).sum();
    let framed = header.respond(response, streamed_bytes);
    let sent = framed.iter().map(Bytes::len).sum::<usize>() + streamed_bytes;
    client.state.metrics.record_request(name, received, sent, started.elapsed());
    // This replaces the reservation of a fetch. It never waits, so that consumers cannot delay the
    // acknowledgements of producers.
    let outgoing = client.state.outgoing.charge(sent);
    let reservation = reserve_memory(client, sent).await?;
    Ok(EncodedResponse {
        bytes: framed,
        backlogs,
        reservations: Some([reservation, outgoing]),
        timing: None,
    })
}

/// Returns the handler future for any request except `Produce`, `Fetch` and `ApiVersions`.
fn handle(client: &Client, key: i16, version: i16, body: Bytes) -> HandlerFuture<'_> {
    handlers! { client, key, version, body;
        uncounted {
            sasl_handshake => sasl::handshake,
            sasl_authenticate => sasl::authenticate,
            describe_quorum => cluster::describe_quorum,
        }
        list_offsets => offsets::list_offsets,
        offset_for_leader_epoch => offsets::epoch_end_offsets,
        delete_records => offsets::delete_records,
        init_producer_id => producers::init_producer,
        describe_producers => producers::describe_producers,
        add_partitions_to_txn => transactions::producer::add_partitions,
        add_offsets_to_txn => transactions::producer::add_offsets,
        end_txn => transactions::producer::end,
        txn_offset_commit => transactions::offsets::commit,
        describe_transactions => transactions::describe::describe,
        list_transactions => transactions::describe::list,
        metadata => metadata::metadata,
        describe_topic_partitions => metadata::describe_partitions,
        describe_cluster => cluster::describe,
        describe_log_dirs => cluster::log_dirs,
        alter_replica_log_dirs => cluster::alter_log_dirs,
        describe_acls => acls::list,
        create_acls => acls::create,
        delete_acls => acls::delete,
        describe_user_scram_credentials => acls::describe_users,
        alter_user_scram_credentials => acls::alter_users,
        describe_client_quotas => quotas::list,
        alter_client_quotas => quotas::alter_quotas,
        elect_leaders => cluster::elect_leaders,
        alter_partition_reassignments => reassignments::alter,
        list_partition_reassignments => reassignments::list,
        unregister_broker => reassignments::unregister,
        create_topics => topics::create,
        delete_topics => topics::delete,
        create_partitions => topics::create_partitions,
        describe_configs => config_resources::describe,
        list_config_resources => config_resources::list,
        alter_configs => configs::alter,
        incremental_alter_configs => configs::alter_incrementally,
        find_coordinator => groups::find_coordinator,
        join_group => groups::members::join,
        sync_group => groups::members::sync,
        heartbeat => groups::members::heartbeat,
        leave_group => groups::members::leave,
        offset_commit => groups::offsets::commit,
        offset_fetch => groups::offsets::fetch,
        offset_delete => groups::offsets::delete,
        describe_groups => groups::describe::describe,
        list_groups => groups::describe::list,
        delete_groups => groups::describe::delete,
        consumer_group_heartbeat => groups::consumer_heartbeat::heartbeat,
        consumer_group_describe => groups::describe::describe_consumer,
        share_group_heartbeat => share::heartbeat::heartbeat,
        share_group_describe => share::groups::describe,
        share_fetch => share::records::fetch,
        share_acknowledge => share::records::acknowledge,
        describe_share_group_offsets => share::offsets::describe_offsets,
        alter_share_group_offsets => share::offsets::alter_offsets,
        delete_share_group_offsets => share::offsets::delete_offsets,
    }
}

/// Handles a `Fetch` request, and sets the `backlogs` that its response streams.
async fn handle_fetch(
    client: &Client,
    version: i16,
    body: Bytes,
    backlogs: &mut Vec<Backlog>,
) -> Result<Vec<Bytes>, CloseReason> {
    let request = api::fetch::Request::decode(body, version)?;
    let ((mut response, streamed), busy) =
        timed(pin!(fetch::fetch(client, version, request))).await;
    *backlogs = streamed;
    response.throttle_time_ms = response.throttle_time_ms.max(client.charge_time(busy));
    Ok(encode(&response, version, version >= api::fetch::Request::FLEXIBLE))
}

/// Handles a `Produce` request. Returns `None` if the client expects no response.
async fn handle_produce(
    client: &Client,
    version: i16,
    body: Bytes,
    order: produce::ProduceOrdering,
) -> Result<Option<Vec<Bytes>>, CloseReason> {
    let request = api::produce::Request::decode(body, version)?;
    let (result, busy) = timed(produce::produce(client, version, request, order)).await;
    let throttle_time_ms = client.charge_time(busy);
    let Some(mut response) = result? else { return Ok(None) };
    response.throttle_time_ms = response.throttle_time_ms.max(throttle_time_ms);
    Ok(Some(encode(&response, version, version >= api::produce::Request::FLEXIBLE)))
}

/// Waits until a response of `bytes` bytes fits into the client's memory budget.
async fn reserve_memory(client: &Client, bytes: usize) -> Result<MemoryReservation, CloseReason> {
    let mut reservation = client.response_budget().reservation();
    let deadline = Instant::now() + RESERVE_TIMEOUT;
    while reservation.grow_to(bytes).is_err() {
        if Instant::now() >= deadline {
            return Err(CloseReason::Busy);
        }
        sleep(RETRY_INTERVAL).await;
    }
    Ok(reservation)
}
