//! Scrubbing. Every segment is read once per `scrub-every-ms`, so that damage is found while the
//! other replicas are still intact.
//!
//! Nothing else reads a follower's old segments. A failed read marks the log as damaged, just like
//! a failed consumer read. The node then [repairs](crate::repair) it.

use crate::periodic::is_due;
use crate::repair::Repairs;
use raft::GroupId;
use server_broker::replicas::Replicas;
use server_broker::routing::Router;
use server_core::config::LiveConfig;
use server_core::tasks::blocking;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use storage::Index;
use tokio::time::sleep;

/// The minimum and maximum interval between checks for segments that are due.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(100);
const CHECK_INTERVAL_MAX: Duration = Duration::from_mins(1);
/// The size of one read and the pause after it, which limit scrubbing to about 50 MB per second.
const CHUNK_BYTES: usize = 256 << 10;
const PAUSE: Duration = Duration::from_millis(5);

/// Reads this node's segments to detect damage.
pub(crate) struct Scrubber {
    pub(crate) router: Arc<Router>,
    pub(crate) replicas: Arc<Replicas>,
    pub(crate) live: LiveConfig,
}

impl Scrubber {
    /// Scrubs segments for the lifetime of the broker.
    pub(crate) async fn run(self, repairs: Arc<Repairs>) {
        futures::future::join(self.scrub_on_schedule(), self.scrub_healed(&repairs)).await;
    }

    /// Scrubs each healed log at once, because the cause of its damage may have hit other segments.
    async fn scrub_healed(&self, repairs: &Repairs) {
        loop {
            let id = repairs.next_healed().await;
            let segments = self.router.node().group(id).map(|group| group.log().segment_ranges());
            for entries in segments.unwrap_or_default() {
                scrub(&self.router, id, entries).await;
            }
        }
    }

    async fn scrub_on_schedule(&self) {
        let now_ms = || u64::try_from(self.replicas.now_ms()).unwrap_or(0);
        let mut window = 0..now_ms();
        loop {
            self.live.pause(|config| check_interval(config.scrub_every)).await;
            window = window.end..now_ms();
            for (group, entries) in self.due_segments(&window) {
                scrub(&self.router, group, entries).await;
            }
        }
    }

    /// Returns the entry ranges of the segments that are scheduled within `time_ms`.
    fn due_segments(&self, time_ms: &Range<u64>) -> Vec<(GroupId, Range<Index>)> {
        let interval_ms =
            u64::try_from(self.live.current().scrub_every.as_millis()).unwrap_or(u64::MAX);
        let mut due = Vec::new();
        for group in self.router.node().groups() {
            for entries in group.log().segment_ranges() {
                if is_due((self.router.id(), group.id(), entries.start), interval_ms, time_ms) {
                    due.push((group.id(), entries));
                }
            }
        }
        due
    }
}

/// Reads the whole log of a local replica, and returns whether it is intact.
pub(super) async fn verify(router: &Router, group: &raft::Group) -> bool {
    let end = group.log().state().last.map_or(Index::ZERO, |last| last.index.next());
    let has_no_damage = || group.log().corruption().is_none();
    has_no_damage() && scrub(router, group.id(), Index::ZERO..end).await && has_no_damage()
}

/// Reads `entries`, and returns whether it reached their end. The log itself reports an error.
async fn scrub(router: &Router, id: GroupId, mut entries: Range<Index>) -> bool {
    // Look up the log for each read, so that it is not kept open after the group closes.
    while let Some(log) = router.node().group(id).map(|group| group.log().clone()) {
        let rest = entries.clone();
        match blocking(move || log.scrub(rest, CHUNK_BYTES)).await {
            Ok(Ok(Some(next))) => entries.start = next,
            ended => return matches!(ended, Ok(Ok(None))),
        }
        sleep(PAUSE).await;
    }
    false
}

fn check_interval(scrub_interval: Duration) -> Duration {
    if scrub_interval.is_zero() {
        return CHECK_INTERVAL_MAX;
    }
    (scrub_interval / 10).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX)
}
