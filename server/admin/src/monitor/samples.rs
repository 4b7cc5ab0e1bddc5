//! Periodic samples of this node's totals. Clients compute rates from the differences.

use super::Monitor;
use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::api::ActivitySample;
use raft::Role;
use server_core::process;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{MissedTickBehavior, interval, sleep};

/// The sampling interval.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// The interval at which traffic is saved, and so the traffic that a crash leaves uncounted.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// The number of samples kept, which covers ten minutes.
pub(super) const SAMPLES_MAX: usize = 120;
/// The time that `SAMPLES_MAX` samples cover, in milliseconds.
pub(super) const SAMPLE_WINDOW_MS: i64 = 600_000;

/// The most recent samples, oldest first.
#[derive(Debug, Default)]
pub(super) struct Samples(Mutex<VecDeque<ActivitySample>>);

impl Samples {
    pub(super) fn all(&self) -> Vec<ActivitySample> {
        self.0.lock().iter().copied().collect()
    }

    fn add(&self, sample: ActivitySample) {
        let mut samples = self.0.lock();
        if samples.len() >= SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }
}

impl Monitor {
    /// Takes samples periodically for the lifetime of the broker.
    pub(super) async fn take_samples(self: Arc<Self>) {
        let mut ticker = interval(SAMPLE_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticker.tick().await;
            self.samples.add(self.sample());
        }
    }

    /// Adds samples to the history while there is traffic. An idle node saves none.
    pub(super) async fn save_samples(self: Arc<Self>) {
        let mut last = self.sample();
        let mut is_saved = false;
        loop {
            sleep(SAVE_INTERVAL).await;
            let traffic = self.replicas.traffic();
            let bytes: u64 = traffic.values().map(|topic| topic.produced.1 + topic.fetched.1).sum();
            if bytes == last.produced_bytes + last.fetched_bytes {
                is_saved = false;
                continue;
            }
            let sample = self.sample();
            if !is_saved {
                // The last periodic sample of the idle period marks where the traffic began.
                let is_idle = |sample: &ActivitySample| {
                    (sample.produced_bytes, sample.fetched_bytes)
                        == (last.produced_bytes, last.fetched_bytes)
                        && sample.at_ms > last.at_ms
                };
                let idle = self.samples.all().into_iter().rfind(is_idle);
                self.events.add_sample(idle.unwrap_or(last)).await;
            }
            self.events.add_sample(sample).await;
            (last, is_saved) = (sample, true);
        }
    }

    fn sample(&self) -> ActivitySample {
        let traffic = self.replicas.traffic();
        let process = std::process::id();
        let groups = self.router.node().groups();
        let leading = groups.iter().filter(|group| matches!(group.role(), Role::Leading { .. }));
        ActivitySample {
            at_ms: Timestamp::now().as_millisecond(),
            produced_records: traffic.values().map(|topic| topic.produced.0).sum(),
            produced_bytes: traffic.values().map(|topic| topic.produced.1).sum(),
            fetched_bytes: traffic.values().map(|topic| topic.fetched.1).sum(),
            cpu_ms: u64::try_from(process::cpu(process).as_millis()).unwrap_or(u64::MAX),
            memory_bytes: process::resident_bytes(process),
            disk_free_bytes: self.replicas.store().space().free,
            leading: u64::try_from(leading.count()).unwrap_or(u64::MAX),
        }
    }
}
