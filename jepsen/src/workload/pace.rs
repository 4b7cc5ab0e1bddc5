//! Rate limiting and per-client random number streams.

use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The schedule of a client's operations, and its stop signal.
pub(super) struct OperationSchedule {
    pub(super) interval: Duration,
    pub(super) next: Instant,
    pub(super) stop: watch::Receiver<bool>,
}

impl OperationSchedule {
    /// Waits until the next operation is due. Returns `false` if the client must stop.
    pub(super) async fn next(&mut self) -> bool {
        sleep_until(self.next).await;
        // After a slow operation, do not catch up in a burst.
        self.next = (self.next + self.interval).max(Instant::now());
        !*self.stop.borrow()
    }
}

/// Returns an independent random stream derived from the run's seed. Extra draws from one stream do
/// not affect the others.
pub(crate) fn seeded_rng(seed: u64, stream: u64) -> ChaCha8Rng {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    rng.set_stream(stream);
    rng
}
