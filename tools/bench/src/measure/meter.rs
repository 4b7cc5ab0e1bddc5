//! The progress meter of a run: each second it reads the counters, prints them, and keeps them for
//! the plots.

use super::cost::{ResourceCost, ResourceSnapshot, Usage};
use crate::load::recorder::{Interval, Latency, Recorder};
use crate::load::schedule::Schedule;
use crate::nodes::{TemporaryCluster, check_disk};
use crate::wire::target::Target;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::{to_f64, whole_rate};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The interval between progress lines.
const TICK: Duration = Duration::from_secs(1);

/// The counters of either the producers or the consumers.
#[derive(Debug)]
pub(crate) struct Meter {
    pub(crate) direction: MeterDirection,
    pub(crate) recorder: Arc<Recorder>,
    /// The totals within the measurement window.
    pub(crate) total: Interval,
    pub(crate) ticks: Vec<Tick>,
}

/// Whether a meter counts writes or reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MeterDirection {
    /// Records that producers wrote.
    Written,
    /// Records that consumers read.
    Read,
}

/// The counts of one second.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Tick {
    /// The seconds from the start of the window to the end of this tick.
    pub(crate) second: f64,
    pub(crate) records_per_second: f64,
    pub(crate) megabytes_per_second: f64,
    pub(crate) latency_ms: Option<Latency>,
}

impl Meter {
    /// Creates a meter with all counters at zero.
    pub(crate) fn new(direction: MeterDirection) -> Self {
        let recorder = Arc::default();
        let total = Interval::default();
        Self { direction, recorder, total, ticks: Vec::new() }
    }

    /// Formats a progress line.
    fn progress_line(&self, interval: &Interval, elapsed: Duration) -> String {
        let rate = whole_rate(interval.records, elapsed);
        let megabytes = to_f64(interval.bytes) / 1e6 / elapsed.as_secs_f64().max(1e-6);
        let latency = interval.latency().map_or_else(String::new, |latency| latency.summary());
        let label = match self.direction {
            MeterDirection::Written => "written",
            MeterDirection::Read => "read",
        };
        format!("{label:7} {rate:>11} records/s {megabytes:>8.1} MB/s  {latency}")
    }

    fn tick(&mut self, second: Duration, elapsed: Duration) -> String {
        let interval = self.recorder.take();
        let seconds = elapsed.as_secs_f64().max(1e-6);
        self.ticks.push(Tick {
            second: second.as_secs_f64(),
            records_per_second: to_f64(interval.records) / seconds,
            megabytes_per_second: to_f64(interval.bytes) / 1e6 / seconds,
            latency_ms: interval.latency(),
        });
        self.total.add(&interval);
        self.progress_line(&interval, elapsed)
    }
}

/// Samples the meters and resource usage throughout a run. The returned cost is relative to the
/// first meter's records.
pub(crate) async fn watch(
    schedule: &Schedule,
    target: &Target,
    nodes: Option<&TemporaryCluster>,
    meters: &mut [&mut Meter],
    output: &Output,
) -> Result<ResourceCost, Failure> {
    let mut last_tick = schedule.start;
    while last_tick < schedule.warm_up_end {
        let next = (last_tick + TICK).min(schedule.warm_up_end);
        sleep_until(next).await;
        for meter in &*meters {
            let interval = meter.recorder.take();
            output.note(format!("warm-up  {}", meter.progress_line(&interval, next - last_tick)));
        }
        last_tick = next;
    }
    let before = ResourceSnapshot::take(target, nodes).await;
    let mut usage = before.usage();
    let mut samples = Vec::new();
    for meter in &*meters {
        drop(meter.recorder.take());
    }
    // The first second is shortened by the time that it took to read the counters.
    let from = Instant::now().min(schedule.end);
    let mut last_tick = Instant::now();
    let mut tick_end = schedule.warm_up_end;
    while tick_end < schedule.end {
        tick_end = (tick_end + TICK).min(schedule.end);
        sleep_until(tick_end).await;
        let now = Instant::now();
        let second = tick_end - schedule.warm_up_end;
        for meter in &mut *meters {
            let line = meter.tick(second, now - last_tick);
            output.note(format!("{:>6.0} s {line}", second.as_secs_f64()));
        }
        let next = Usage::take(nodes);
        samples.push(next.sample(&usage, second, now - last_tick, nodes));
        last_tick = now;
        usage = next;
        if let Some(nodes) = nodes {
            check_disk(nodes)?;
        }
    }
    let window = last_tick.saturating_duration_since(from);
    let after = ResourceSnapshot::take(target, nodes).await;
    let counts = meters.first().map_or_else(Interval::default, |meter| meter.total.clone());
    let cost = after.since(&before, &counts, window, target.replicas, nodes, samples);
    let writes = meters.iter().any(|meter| meter.direction == MeterDirection::Written);
    Ok(if writes { cost } else { cost.without_write_amplification() })
}
