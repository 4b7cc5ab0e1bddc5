//! Bodies that count in what their caller may write or read in a second. One that ends comes at once, however large it is, and
//! the next request waits for it; a stream has to keep to the limit while it goes on.
//!
//! A body counts as soon as its length is known. Requests that wait for the quota then go on one after the other, each at its own
//! time, and not in a burst that other callers would feel.

use crate::broker::Meter;
use axum::body::{Body, Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::time::{Instant, Sleep, sleep_until};

/// The most that counts before it has come: a length that is only announced holds up little.
const PREPAID_BYTES_MAX: usize = 1 << 20;

/// A body whose frames come no faster than its caller may have them.
struct Charged {
    body: Body,
    meter: Meter,
    /// Bytes that count already and have not come yet.
    prepaid: usize,
    goes_on: bool,
    pause: Option<Pin<Box<Sleep>>>,
}

/// Has a body count.
pub(super) fn charged(body: Body, meter: Meter, goes_on: bool) -> Body {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let prepaid = announced.min(PREPAID_BYTES_MAX);
    meter.take(prepaid);
    Body::new(Charged { body, meter, prepaid, goes_on, pause: None })
}

impl Drop for Charged {
    fn drop(&mut self) {
        self.meter.put_back(self.prepaid);
    }
}

impl HttpBody for Charged {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame
            && let Some(data) = frame.data_ref()
        {
            self.meter.take(data.len().saturating_sub(self.prepaid));
            self.prepaid = self.prepaid.saturating_sub(data.len());
            if self.goes_on {
                self.pause = Some(Box::pin(sleep_until(Instant::now() + self.meter.owed())));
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
