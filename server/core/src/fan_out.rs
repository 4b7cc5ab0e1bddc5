//! Runs many futures of one type concurrently, with their type erased.
//!
//! The combinators of `futures` compile a scheduler for each type of future, which is ten times the
//! code of a typical caller. These share one, at the price of two more allocations per future. Use
//! them for futures that call another broker or a disk, unless records wait for them. Outputs that
//! borrow need the combinators of `futures`.

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

type AnyOutput = Box<dyn Any + Send>;
type AnyFuture<'a> = BoxFuture<'a, AnyOutput>;

/// Runs all futures at once, and returns their outputs in order.
pub fn join_all<'a, T, I>(futures: I) -> BoxFuture<'a, Vec<T>>
where
    T: Send + 'static,
    I: IntoIterator<Item: Future<Output = T> + Send + 'a>,
{
    let mut erased = Vec::new();
    for future in futures {
        erased.push(erase(future));
    }
    let joined = join_erased(erased);
    Box::pin(async move {
        let mut outputs = Vec::new();
        for output in joined.await {
            outputs.push(restore(output));
        }
        outputs
    })
}

/// Runs the futures of a stream, at most `limit` at a time.
pub trait FanOut<'a, T>: Stream<Item: Future<Output = T> + Send + 'a> + Send + Sized + 'a
where
    T: Send + 'static,
{
    /// Yields the outputs in the order of their futures, as `StreamExt::buffered` does.
    fn in_order(self, limit: usize) -> Outputs<'a, T> {
        Outputs(buffered(Box::pin(self.map(erase)), limit), PhantomData)
    }

    /// Yields each output once it is ready, as `StreamExt::buffer_unordered` does.
    fn in_any_order(self, limit: usize) -> Outputs<'a, T> {
        Outputs(buffer_unordered(Box::pin(self.map(erase)), limit), PhantomData)
    }
}

impl<'a, T, S> FanOut<'a, T> for S
where
    T: Send + 'static,
    S: Stream<Item: Future<Output = T> + Send + 'a> + Send + 'a,
{
}

/// The outputs of futures that run while this stream is polled.
#[must_use = "streams do nothing unless they are polled"]
pub struct Outputs<'a, T>(BoxStream<'a, AnyOutput>, PhantomData<fn() -> T>);

impl<T: 'static> Stream for Outputs<'_, T> {
    type Item = T;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        Poll::Ready(ready!(self.get_mut().0.poll_next_unpin(context)).map(restore))
    }
}

fn erase<'a>(future: impl Future<Output: Send + 'static> + Send + 'a) -> AnyFuture<'a> {
    Box::pin(future.map(|output| -> AnyOutput { Box::new(output) }))
}

fn restore<T: 'static>(output: AnyOutput) -> T {
    let Ok(output) = output.downcast() else { unreachable!("an output keeps its type") };
    *output
}

fn join_erased(futures: Vec<AnyFuture<'_>>) -> BoxFuture<'_, Vec<AnyOutput>> {
    Box::pin(futures::future::join_all(futures))
}

fn buffered<'a>(futures: BoxStream<'a, AnyFuture<'a>>, limit: usize) -> BoxStream<'a, AnyOutput> {
    Box::pin(futures.buffered(limit))
}

fn buffer_unordered<'a>(
    futures: BoxStream<'a, AnyFuture<'a>>,
    limit: usize,
) -> BoxStream<'a, AnyOutput> {
    Box::pin(futures.buffer_unordered(limit))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;
    use std::time::Duration;
    use tokio::time::{Instant, sleep};

    const SECONDS: [u64; 3] = [4, 1, 2];

    async fn wait(seconds: u64) -> u64 {
        sleep(Duration::from_secs(seconds)).await;
        seconds
    }

    #[tokio::test(start_paused = true)]
    async fn joined_futures_run_at_once_and_keep_their_order() {
        let start = Instant::now();
        assert_eq!(join_all(SECONDS.map(wait)).await, SECONDS);
        assert_eq!(start.elapsed().as_secs(), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stream_keeps_its_limit_in_either_order() {
        let waits = || stream::iter(SECONDS).map(wait);
        for (outputs, order, seconds) in [
            (waits().in_order(1), SECONDS, 7),
            (waits().in_order(2), SECONDS, 6),
            (waits().in_any_order(1), SECONDS, 7),
            (waits().in_any_order(2), [1, 2, 4], 4),
        ] {
            let start = Instant::now();
            assert_eq!(outputs.collect::<Vec<_>>().await, order);
            assert_eq!(start.elapsed().as_secs(), seconds);
        }
    }
}
