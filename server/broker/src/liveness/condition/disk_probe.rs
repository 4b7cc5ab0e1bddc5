//! Flushes a small file while no log flushes, so that an idle node notices a stalled disk. At most
//! one probe runs at a time, however many callers wait for one.

use server_core::tasks::unqueued;
use std::time::Duration;
use storage::{Fault, Store};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};

/// The longest time between the starts of two probes of an idle disk that responds.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which a confirmation checks the commit threads.
const COMMIT_CHECK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct DiskProbe {
    probes: watch::Sender<Probes>,
    requested: Notify,
}

#[derive(Debug, Default)]
struct Probes {
    started: u64,
    finished: u64,
    /// Whether the device failed the last probe.
    has_failed: bool,
}

impl DiskProbe {
    /// Probes the disk for the lifetime of the broker.
    pub(super) async fn run(&self, store: &Store) {
        let mut due = Instant::now();
        loop {
            let barriers = store.barriers();
            let is_requested = timeout_at(due, self.requested.notified()).await.is_ok();
            due = Instant::now() + PROBE_INTERVAL;
            if !is_requested && store.barriers() > barriers {
                continue;
            }
            self.probes.send_modify(|probes| probes.started += 1);
            let store = store.clone();
            let result =
                unqueued(move || store.probe_disk().map_err(|error| Fault::of(&error))).await;
            self.probes.send_modify(|probes| {
                probes.finished += 1;
                // Ignore a lack of space or descriptors, because other checks report those.
                probes.has_failed = matches!(result, Ok(Err(Fault::Device)) | Err(_));
            });
        }
    }

    /// Returns the number of the probe that is waiting for the disk, if any.
    pub(super) fn running(&self) -> Option<u64> {
        let probes = self.probes.borrow();
        (probes.started > probes.finished).then_some(probes.started)
    }

    /// Returns whether a probe that began after this call succeeded, once the commit threads have
    /// advanced too. Does not return while the disk stalls.
    pub(super) async fn confirm(&self, store: &Store) -> bool {
        let mut probes = self.probes.subscribe();
        let started = probes.borrow().started;
        self.requested.notify_one();
        let finished = probes.wait_for(|probes| probes.finished > started);
        let has_flushed = finished.await.is_ok_and(|probes| !probes.has_failed);
        let progress = store.commit_progress();
        while store.commit_progress().is_stuck_since(progress) {
            sleep(COMMIT_CHECK_INTERVAL).await;
        }
        has_flushed
    }
}
