//! Bodies that are charged to the user's produce or fetch byte-rate quota. A finite body is
//! transferred without delay, whatever its size, and the user's next request is throttled instead.
//! A stream is throttled while it runs.
//!
//! A body is charged as soon as its length is known. Throttled requests therefore resume one at a
//! time, not in a burst that would affect other clients.

use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use server_broker::Meter;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::time::{Instant, Sleep, sleep_until};

/// The maximum number of bytes charged before they arrive, so that a declared length alone causes
/// little throttling.
const PREPAID_BYTES_MAX: usize = 1 << 20;

/// A body that charges its frames to a quota and, if it is a stream, delays them to stay within the
/// quota.
struct QuotaChargedBody {
    body: Body,
    meter: Meter,
    /// Bytes that have been charged but have not arrived yet.
    prepaid: usize,
    is_stream: bool,
    throttle: Option<Pin<Box<Sleep>>>,
}

/// Wraps `body` so that it is charged to `meter`. `is_stream` marks a stream, which is throttled
/// between frames.
pub(crate) fn charge_to_quota(body: Body, meter: Meter, is_stream: bool) -> Body {
    let declared = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let prepaid = declared.min(PREPAID_BYTES_MAX);
    meter.charge(prepaid);
    Body::new(QuotaChargedBody { body, meter, prepaid, is_stream, throttle: None })
}

impl Drop for QuotaChargedBody {
    fn drop(&mut self) {
        self.meter.refund(self.prepaid);
    }
}

impl HttpBody for QuotaChargedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some(throttle) = &mut self.throttle {
            ready!(throttle.as_mut().poll(cx));
            self.throttle = None;
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            self.meter.charge(data.len().saturating_sub(self.prepaid));
            self.prepaid = self.prepaid.saturating_sub(data.len());
            if self.is_stream {
                self.throttle =
                    Some(Box::pin(sleep_until(Instant::now() + self.meter.throttle_time())));
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
