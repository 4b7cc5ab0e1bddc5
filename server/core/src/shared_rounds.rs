//! Lets concurrent requests share a round trip that confirms that a node's state is current.

use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Mutex;

/// The rounds of one confirmation. One is in flight at a time.
#[derive(Debug, Default)]
pub struct SharedRounds {
    started: AtomicU64,
    /// The number of the last successful round.
    succeeded: Mutex<u64>,
}

impl SharedRounds {
    /// Returns once a round has succeeded that began after this call. That is `round`, unless
    /// another caller's qualifies.
    pub async fn confirm<E>(&self, round: impl Future<Output = Result<(), E>>) -> Result<(), E> {
        let started_before = self.started.load(Ordering::SeqCst);
        let mut succeeded = self.succeeded.lock().await;
        if *succeeded <= started_before {
            let number = self.started.fetch_add(1, Ordering::SeqCst) + 1;
            round.await?;
            *succeeded = number;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;

    #[tokio::test]
    async fn callers_share_only_a_successful_round_that_began_after_them() {
        for (failing_round, expected_rounds) in [(0, 2), (1, 2), (2, 3)] {
            let (shared, rounds) = (SharedRounds::default(), AtomicU64::new(0));
            let round = || async {
                let number = rounds.fetch_add(1, Ordering::SeqCst) + 1;
                tokio::task::yield_now().await;
                if number == failing_round { Err(()) } else { Ok(()) }
            };
            let results = join_all((0..5).map(|_| shared.confirm(round()))).await;
            let failures = results.iter().filter(|it| it.is_err()).count();
            assert_eq!(failures, usize::from(failing_round > 0));
            assert_eq!(rounds.into_inner(), expected_rounds, "round {failing_round} fails");
        }
    }
}
