//! Handling of a request body that is still unread when the response is ready. A short remainder is
//! read and discarded. Otherwise the connection cannot be reused, and the response carries
//! `Connection: close` so that the client does not send another request on it.

use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderValue, Version, header};
use axum::response::Response;
use hyper::body::{Frame, SizeHint};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::timeout;

/// The maximum size of a remainder that is drained.
const DRAIN_BYTES_MAX: u16 = 16 * 1024;
/// The time allowed for draining. The remainder is usually in transit, perhaps one packet behind
/// the headers.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Tracks whether a request's body was read to the end.
pub(crate) struct BodyReadTracker(Option<Arc<Mutex<BodyState>>>);

/// How far a request body has been consumed.
#[derive(Default)]
enum BodyState {
    #[default]
    Reading,
    Complete,
    /// The handler dropped the body before its end. Holds the remainder.
    Dropped(Body),
}

struct TrackedBody {
    body: Body,
    state: Arc<Mutex<BodyState>>,
}

impl BodyReadTracker {
    /// Starts tracking a request's body, unless it is empty or the request uses HTTP/2 or later.
    pub(crate) fn watch(request: Request) -> (Request, Self) {
        if request.body().is_end_stream() || request.version() >= Version::HTTP_2 {
            return (request, Self(None));
        }
        let state = Arc::default();
        let shared = Arc::clone(&state);
        let request = request.map(|body| Body::new(TrackedBody { body, state: shared }));
        (request, Self(Some(state)))
    }

    /// Drains the unread remainder of the body, or adds `Connection: close` to the response.
    pub(crate) async fn drain_or_close(&self, response: &mut Response) {
        let Some(state) = &self.0 else { return };
        let BodyState::Dropped(rest) = std::mem::take(&mut *state.lock()) else { return };
        let is_short =
            rest.size_hint().upper().is_some_and(|bytes| bytes <= u64::from(DRAIN_BYTES_MAX));
        let drained = async {
            is_short
                && timeout(DRAIN_TIMEOUT, to_bytes(rest, usize::from(DRAIN_BYTES_MAX)))
                    .await
                    .is_ok_and(|drained| drained.is_ok())
        };
        if !drained.await {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        if matches!(polled, Poll::Ready(None)) || self.body.is_end_stream() {
            *self.state.lock() = BodyState::Complete;
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        if matches!(*state, BodyState::Reading) && !self.body.is_end_stream() {
            *state = BodyState::Dropped(std::mem::take(&mut self.body));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::StreamExt;

    async fn closes_connection(tracker: &BodyReadTracker) -> bool {
        let mut response = Response::new(Body::empty());
        tracker.drain_or_close(&mut response).await;
        response.headers().contains_key(header::CONNECTION)
    }

    fn request(bytes: usize) -> Request {
        Request::new(Body::from(vec![0; bytes]))
    }

    #[tokio::test]
    async fn a_response_indicates_whether_the_connection_stays_open() {
        let long = usize::from(DRAIN_BYTES_MAX) + 1;
        let (consumed, tracker) = BodyReadTracker::watch(request(long));
        assert!(!closes_connection(&tracker).await, "the body is still being read");
        let mut chunks = consumed.into_body().into_data_stream();
        while chunks.next().await.is_some() {}
        drop(chunks);
        assert!(!closes_connection(&tracker).await, "the body was read to the end");

        let (dropped, tracker) = BodyReadTracker::watch(request(long));
        drop(dropped);
        assert!(closes_connection(&tracker).await);

        let (short, tracker) = BodyReadTracker::watch(request(long - 1));
        drop(short);
        assert!(!closes_connection(&tracker).await, "a short remainder is drained");
    }
}
