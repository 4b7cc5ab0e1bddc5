//! The request loop of one connection. Requests are processed and responded to in arrival order,
//! which clients rely on:
//!
//! - Produce requests are pipelined. A request starts once the batches of the previous one have
//!   their positions in the order of their partitions, without waiting for their acknowledgement.
//! - Any other request starts after all earlier responses are complete, and completes before the
//!   next request starts.
//!
//! One request is read ahead, so that a disconnect is noticed even while a request is waiting.
//!
//! When the client's credentials are revoked, the connection closes at once if it is idle or
//! waiting. Other requests in flight get their responses first, because they may have taken effect.

pub(super) mod listener;

use super::api::sasl;
use super::close_reason::CloseReason;
use super::dispatch::{self, EncodedResponse};
use super::frames::{Frame, RequestFrameReader};
use super::output::ResponseBuffers;
use super::state::Client;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, StreamExt};
use protocol::kafka::{
    Request, RequestHeader, fetch, join_group, produce, share_fetch, sync_group,
};
use server_broker::Replicas;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use storage::planted;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// The maximum number of in-flight produce requests per connection. Clients default to five.
const PRODUCES_IN_FLIGHT_MAX: usize = 32;

/// During shutdown, a connection is closed once its client has been idle for this long.
const SHUTDOWN_IDLE: Duration = Duration::from_millis(250);
/// After this grace period during shutdown, a connection is closed as soon as it has no request in
/// flight.
const DRAIN_GRACE: Duration = Duration::from_secs(1);

/// The requests that wait for records or for other clients.
const LONG_POLL_APIS: [i16; 4] = [
    fetch::Request::KEY,
    share_fetch::Request::KEY,
    join_group::Request::KEY,
    sync_group::Request::KEY,
];

type PendingResponses<'a> = FuturesOrdered<BoxFuture<'a, Result<EncodedResponse, CloseReason>>>;

/// Serves a connection until its client closes it.
pub(super) async fn serve(
    reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
    client: &Client,
) -> Result<(), CloseReason> {
    let bytes_max = client.state.options.request_bytes_max;
    let mut frames = RequestFrameReader::new(reader, client.request_budget(), bytes_max);
    let mut pending: PendingResponses<'_> = FuturesOrdered::new();
    // The next request, which waits for earlier ones, and whether the request in flight must run
    // alone.
    let mut next: Option<(RequestHeader, Bytes, Frame)> = None;
    let mut is_exclusive = false;
    // Resolves once the previous produce request lets the next one start.
    let mut last_append: Option<oneshot::Receiver<()>> = None;
    let replicas = client.broker().replicas();
    let mut output = ResponseBuffers::new(Arc::clone(&replicas.node_memory().reads));
    let mut drain_deadline = None;
    let mut revocation = pin!(client.until_revoked());
    let mut is_revoked = false;
    let mut is_long_poll = false;
    loop {
        if is_revoked && (pending.is_empty() || is_long_poll) {
            return Err(CloseReason::Revoked);
        }
        if let Some((header, ..)) = next.as_ref().filter(|_| !is_revoked) {
            let is_produce = header.key == produce::Request::KEY;
            let can_pipeline = !is_exclusive && pending.len() < PRODUCES_IN_FLIGHT_MAX;
            let can_start = if is_produce { can_pipeline } else { pending.is_empty() };
            if can_start && let Some((header, body, frame)) = next.take() {
                client.check_login(header.key)?;
                (is_exclusive, is_long_poll) = (!is_produce, LONG_POLL_APIS.contains(&header.key));
                let (order, appended) = oneshot::channel();
                let previous = last_append.replace(appended);
                let response =
                    dispatch::handle_request(client, header, body, frame, (previous, order));
                pending.push_back(response.boxed());
                continue;
            }
        }
        tokio::select! {
            biased;
            () = &mut revocation, if !is_revoked => is_revoked = true,
            Some(response) = pending.next() => {
                if is_exclusive && client.login.is_postponed() {
                    return Err(CloseReason::LoginPostponed);
                }
                if planted!(AnswersOvertake) && let Some(later) = pending.next().await {
                    later?.write(&mut output);
                }
                response?.write(&mut output);
                while let Some(Some(response)) = pending.next().now_or_never() {
                    response?.write(&mut output);
                }
                is_exclusive = is_exclusive && !pending.is_empty();
                output.write_to(&mut writer, replicas).await?;
                output.drain_timings().for_each(|request| request.response_written(client));
            }
            frame = frames.next(), if next.is_none() => {
                let Some(frame) = frame? else {
                    return drain_responses(pending, is_exclusive, output, &mut writer, replicas).await;
                };
                if pending.is_empty() && client.login.expects_unframed() {
                    let response = Box::pin(sasl::authenticate_unframed(client, &frame.bytes));
                    output.extend(response.await?, Vec::new(), None);
                    output.write_to(&mut writer, replicas).await?;
                    continue;
                }
                let (header, body) = dispatch::read_header(&frame.bytes)?;
                next = Some((header, body, frame));
            }
            () = until_idle_at_shutdown(&client.state.stopping, &mut drain_deadline),
                if pending.is_empty() && next.is_none() =>
            {
                return Ok(());
            }
        }
    }
}

/// Waits until the node is shutting down and the client has gone idle, which it does after
/// responses have pointed it to the new leaders. Closing the connection during a request would
/// leave the client unsure of the outcome.
async fn until_idle_at_shutdown(stopping: &CancellationToken, deadline: &mut Option<Instant>) {
    stopping.cancelled().await;
    let deadline = *deadline.get_or_insert_with(|| Instant::now() + DRAIN_GRACE);
    sleep_until(deadline.min(Instant::now() + SHUTDOWN_IDLE)).await;
}

/// Sends the outstanding produce responses after the client has closed its side of the connection.
async fn drain_responses(
    mut pending: PendingResponses<'_>,
    is_exclusive: bool,
    mut output: ResponseBuffers,
    writer: &mut (impl AsyncWrite + Unpin),
    replicas: &Replicas,
) -> Result<(), CloseReason> {
    if is_exclusive {
        return Ok(());
    }
    while let Some(response) = pending.next().await {
        response?.write(&mut output);
        output.write_to(writer, replicas).await?;
    }
    Ok(())
}
