//! Writes the records that a benchmark needs before its measurement.

use super::producer::ProducerStopCondition;
use super::recorder::Recorder;
use super::schedule::Schedule;
use super::workers::Workers;
use crate::nodes::{TemporaryCluster, check_disk};
use crate::options::Load;
use crate::verify::write_outcomes::WriteOutcomeTracker;
use crate::wire::target::Target;
use cli::failure::Failure;
use cli::output::Output;
use cli::size::Count;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, interval_at};

/// The interval between progress and disk space checks.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Writes `records` records, rounded up to the same number of requests from each producer.
pub(crate) async fn preload(
    target: &Arc<Target>,
    load: &Arc<Load>,
    records: u64,
    tracker: &Arc<WriteOutcomeTracker>,
    nodes: Option<&TemporaryCluster>,
    output: &Output,
) -> Result<(), Failure> {
    output.note(format!("preloading {} records", Count(records)));
    let per_request = u64::try_from(load.records_per_request).unwrap_or(u64::MAX);
    let requests = records.div_ceil(per_request * u64::from(load.producers));
    let mut workers = Workers::new(target, load, Schedule::untimed());
    let goal = ProducerStopCondition::Requests(requests);
    let recorder: Arc<Recorder> = Arc::default();
    workers.spawn_producers(load.producers, goal, None, tracker, &recorder);
    let mut finished = pin!(workers.join_all());
    let mut ticker = interval_at(Instant::now() + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
    let mut written = 0;
    loop {
        tokio::select! {
            finished = &mut finished => return finished.map(drop),
            _ = ticker.tick() => {
                written += recorder.take().records;
                output.note(format!("         written {}", Count(written)));
            }
        }
        if let Some(nodes) = nodes {
            check_disk(nodes)?;
        }
    }
}
