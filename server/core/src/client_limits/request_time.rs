//! Measures the thread time that a request uses, which Kafka's `request_percentage` quota limits.

use std::future::poll_fn;
use std::pin::pin;
use std::time::{Duration, Instant};

/// Runs a future and returns its output with the total time spent polling it. Time spent waiting is
/// not counted.
pub async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let mut work = pin!(work);
    let mut busy = Duration::ZERO;
    let output = poll_fn(|context| {
        let started_at = Instant::now();
        let polled = work.as_mut().poll(context);
        busy += started_at.elapsed();
        polled
    });
    let output = output.await;
    (output, busy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::Notify;

    fn spin(time: Duration) {
        let deadline = Instant::now() + time;
        while Instant::now() < deadline {
            std::hint::spin_loop();
        }
    }

    #[tokio::test]
    async fn time_spent_waiting_does_not_count_as_busy_time() {
        const OWN: Duration = Duration::from_millis(5);
        const OTHERS: Duration = Duration::from_millis(20);
        let started_at = Instant::now();
        let others_done = Notify::new();
        let work = timed(async {
            others_done.notified().await;
            spin(OWN);
        });
        let others = async {
            spin(OTHERS);
            others_done.notify_one();
        };
        let (((), busy), ()) = tokio::join!(work, others);
        assert!(busy >= OWN, "{busy:?}");
        assert!(started_at.elapsed() >= busy + OTHERS, "{busy:?} of {:?}", started_at.elapsed());
    }
}
