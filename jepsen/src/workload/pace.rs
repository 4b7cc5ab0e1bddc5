//! The times of a client's operations, and its own random choices.

use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::ChaCha8Rng;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// When a client begins its operations, and when it ends.
pub(super) struct Pace {
    pub(super) gap: Duration,
    pub(super) next: Instant,
    pub(super) stop: watch::Receiver<bool>,
}

impl Pace {
    /// Waits for the next operation's time; false if there is none.
    pub(super) async fn next(&mut self) -> bool {
        sleep_until(self.next).await;
        // An open loop: what took long is not made up for in a burst.
        self.next = (self.next + self.gap).max(Instant::now());
        !*self.stop.borrow()
    }
}

/// Draws from the seed of a run for one of its parts: more draws in one do not shift the others.
pub(crate) fn dice(seed: u64, stream: u64) -> ChaCha8Rng {
    let mut dice = ChaCha8Rng::seed_from_u64(seed);
    dice.set_stream(stream);
    dice
}
