//! The request loop of one connection. Requests are processed and responded to in arrival order, which clients rely on:
//!
//! - Produce requests are pipelined. Each one starts once the previous one is appended to the log, without waiting for
//!   its acknowledgement.
//! - Any other request starts after all earlier responses are complete, and completes before the next request starts.
//!
//! One request is read ahead, so that a disconnect is noticed even while a request is waiting.
//!
//! When the client's credentials are revoked, the connection closes at once if it is idle or waiting. Other requests in
//! flight get their responses first, because they may have taken effect.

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
use protocol::kafka::{Request, RequestHeader, fetch, join_group, produce, sync_group};
use std::pin::pin;
use std::time::Duration;
use storage::planted;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

/// The maximum number of in-flight produce requests per connection. Clients default to five.
const PRODUCES_MAX: usize = 32;

/// During shutdown, a connection is closed once its client has been idle for this long.
const QUIET: Duration = Duration::from_millis(250);
/// After this grace period during shutdown, a connection is closed as soon as it has no request in flight.
const LAST_ANSWERS: Duration = Duration::from_secs(1);

/// The requests that wait for records or for other clients.
const WAITING: [i16; 3] = [fetch::Request::KEY, join_group::Request::KEY, sync_group::Request::KEY];

type PendingResponses<'a> = FuturesOrdered<BoxFuture<'a, Result<EncodedResponse, CloseReason>>>;

/// Serves a connection until its client closes it.
pub(super) async fn serve(
    read: impl AsyncRead + Unpin,
    mut write: impl AsyncWrite + Unpin,
    client: &Client,
) -> Result<(), CloseReason> {
    let bytes_max = client.state.options.request_bytes_max;
    let mut frames = RequestFrameReader::new(read, client.requests(), bytes_max);
    let mut pending: PendingResponses<'_> = FuturesOrdered::new();
    // The next request, which waits for earlier ones, and whether the request in flight must run alone.
    let mut next: Option<(RequestHeader, Bytes, Frame)> = None;
    let mut is_alone = false;
    // Resolves once the previous produce request has been appended to the log.
    let mut placed: Option<oneshot::Receiver<()>> = None;
    let mut output = ResponseBuffers::default();
    let mut ends_by = None;
    let mut revocation = pin!(client.until_revoked());
    let (mut is_revoked, mut is_waiting) = (false, false);
    loop {
        if is_revoked && (pending.is_empty() || is_waiting) {
            return Err(CloseReason::Revoked);
        }
        if let Some((header, ..)) = next.as_ref().filter(|_| !is_revoked) {
            let is_produce = header.key == produce::Request::KEY;
            let can_pipeline = !is_alone && pending.len() < PRODUCES_MAX;
            let may_begin = if is_produce { can_pipeline } else { pending.is_empty() };
            if may_begin && let Some((header, body, frame)) = next.take() {
                client.check_login(header.key)?;
                (is_alone, is_waiting) = (!is_produce, WAITING.contains(&header.key));
                let (order, now_placed) = oneshot::channel();
                let before = placed.replace(now_placed);
                let answer = dispatch::answer(client, header, body, frame, (before, order));
                pending.push_back(answer.boxed());
                continue;
            }
        }
        tokio::select! {
            biased;
            () = &mut revocation, if !is_revoked => is_revoked = true,
            Some(answer) = pending.next() => {
                if is_alone && client.login.is_postponed() {
                    return Err(CloseReason::LoginPostponed);
                }
                if planted!(AnswersOvertake) && let Some(overtakes) = pending.next().await {
                    overtakes?.write(&mut output);
                }
                answer?.write(&mut output);
                while let Some(Some(answer)) = pending.next().now_or_never() {
                    answer?.write(&mut output);
                }
                is_alone = is_alone && !pending.is_empty();
                output.write_to(&mut write).await?;
                output.answered().for_each(|request| request.written(client));
            }
            frame = frames.next(), if next.is_none() => {
                let Some(frame) = frame? else {
                    return last_answers(pending, is_alone, output, &mut write).await;
                };
                if pending.is_empty() && client.login.expects_unframed() {
                    let response = Box::pin(sasl::authenticate_unframed(client, &frame.bytes));
                    output.extend(response.await?, None);
                    output.write_to(&mut write).await?;
                    continue;
                }
                let (header, body) = dispatch::read_header(&frame.bytes)?;
                next = Some((header, body, frame));
            }
            () = until_quiet(&client.state.stopping, &mut ends_by),
                if pending.is_empty() && next.is_none() =>
            {
                return Ok(());
            }
        }
    }
}

/// Waits until the node is shutting down and the client has gone idle, which it does after responses have pointed it to
/// the new leaders. Closing the connection during a request would leave the client unsure of the outcome.
async fn until_quiet(stopping: &CancellationToken, ends_by: &mut Option<Instant>) {
    stopping.cancelled().await;
    let ends_by = *ends_by.get_or_insert_with(|| Instant::now() + LAST_ANSWERS);
    sleep_until(ends_by.min(Instant::now() + QUIET)).await;
}

/// Sends the outstanding produce responses after the client has closed its side of the connection.
async fn last_answers(
    mut pending: PendingResponses<'_>,
    is_alone: bool,
    mut output: ResponseBuffers,
    write: &mut (impl AsyncWrite + Unpin),
) -> Result<(), CloseReason> {
    if is_alone {
        return Ok(());
    }
    while let Some(answer) = pending.next().await {
        answer?.write(&mut output);
        output.write_to(write).await?;
    }
    Ok(())
}
