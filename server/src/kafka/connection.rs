//! One connection. Requests are done and answered in the order in which they came, as clients rely on:
//!
//! - produces follow each other: the next one is begun once the log has the one before, and is not kept from it by the
//!   acknowledgement that that one still waits for;
//! - any other request begins once all before it are answered, and ends before the next one begins.
//!
//! One request is read ahead, so that a client that is gone is noticed whatever it waited for.
//!
//! When the client's credentials are revoked, the connection closes at once if it is idle or waiting. Other requests in
//! flight get their responses first, because they may have taken effect.

use super::closed::Closed;
use super::dispatch::{self, Answer};
use super::frames::{Frame, Frames};
use super::output::Pieces;
use super::sasl;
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

/// Produces of one connection that are under way at the same time. Clients have five of them by default.
const PRODUCES_MAX: usize = 32;

/// For how long a client has to be silent before its connection is closed, while the node is shutting down.
const QUIET: Duration = Duration::from_millis(250);
/// After that time a connection is closed as soon as all its requests are answered.
const LAST_ANSWERS: Duration = Duration::from_secs(1);

/// The requests that wait for records or for other clients.
const WAITING: [i16; 3] = [fetch::Request::KEY, join_group::Request::KEY, sync_group::Request::KEY];

type Pending<'a> = FuturesOrdered<BoxFuture<'a, Result<Answer, Closed>>>;

/// Serves a connection until its client closes it.
pub(super) async fn serve(
    read: impl AsyncRead + Unpin,
    mut write: impl AsyncWrite + Unpin,
    client: &Client,
) -> Result<(), Closed> {
    let bytes_max = client.state.options.request_bytes_max;
    let mut frames = Frames::new(read, client.requests(), bytes_max);
    let mut pending: Pending<'_> = FuturesOrdered::new();
    // The request that waits for those before it, and whether the one under way lets others begin.
    let mut next: Option<(RequestHeader, Bytes, Frame)> = None;
    let mut is_alone = false;
    // Comes when the log has what the last produce brought.
    let mut placed: Option<oneshot::Receiver<()>> = None;
    let mut output = Pieces::default();
    let mut ends_by = None;
    let mut revocation = pin!(client.until_revoked());
    let (mut is_revoked, mut is_waiting) = (false, false);
    loop {
        if is_revoked && (pending.is_empty() || is_waiting) {
            return Err(Closed::Revoked);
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
                let answer = dispatch::answer(client, header, (body, frame), (before, order));
                pending.push_back(answer.boxed());
                continue;
            }
        }
        tokio::select! {
            biased;
            () = &mut revocation, if !is_revoked => is_revoked = true,
            Some(answer) = pending.next() => {
                if is_alone && client.login.is_postponed() {
                    return Err(Closed::LoginPostponed);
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

/// Waits until the node is shutting down and the client has heard from its answers that others lead now: then it sends
/// nothing more. Closed under a request, it would not know what became of that.
async fn until_quiet(stopping: &CancellationToken, ends_by: &mut Option<Instant>) {
    stopping.cancelled().await;
    let ends_by = *ends_by.get_or_insert_with(|| Instant::now() + LAST_ANSWERS);
    sleep_until(ends_by.min(Instant::now() + QUIET)).await;
}

/// The client has closed its side: what it has produced is still acknowledged.
async fn last_answers(
    mut pending: Pending<'_>,
    is_alone: bool,
    mut output: Pieces,
    write: &mut (impl AsyncWrite + Unpin),
) -> Result<(), Closed> {
    if is_alone {
        return Ok(());
    }
    while let Some(answer) = pending.next().await {
        answer?.write(&mut output);
        output.write_to(write).await?;
    }
    Ok(())
}
