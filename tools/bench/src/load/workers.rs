//! Starts and joins the producer and consumer tasks of a run.

use super::auditor::Auditor;
use super::consumer::{FinalEndOffsets, ScanConsumer, ScanTotals, TailConsumer};
use super::producer::{Producer, ProducerStopCondition};
use super::recorder::Recorder;
use super::schedule::{Pace, Schedule};
use super::subscriber::Subscriber;
use crate::options::{Load, WritePath};
use crate::verify::readback::PartitionDigest;
use crate::verify::write_outcomes::{ConsumedTallies, WriteOutcomeTracker};
use crate::wire::record::{RecordWriter, Tally};
use crate::wire::request::RequestEncoder;
use crate::wire::target::Target;
use cli::exit::Exit;
use cli::failure::Failure;
use futures::FutureExt;
use std::sync::Arc;
use tokio::task::{JoinError, JoinSet};

/// The number of tasks that verify records during a run with `--keep`.
const AUDITORS: u32 = 2;

/// The running tasks of a run. Dropping this aborts any that remain.
#[derive(Debug)]
pub(crate) struct Workers {
    target: Arc<Target>,
    load: Arc<Load>,
    schedule: Schedule,
    /// The futures are boxed, because tokio compiles its tasks for each type.
    tasks: JoinSet<Result<WorkerOutcome, Failure>>,
    running_producers: u32,
    /// The combined results of the tasks that have finished.
    pub(crate) totals: WorkerTotals,
}

/// The combined results of a run's tasks.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct WorkerTotals {
    /// The number of records that were scheduled but not sent.
    pub(crate) unsent: u64,
    pub(crate) tailed: Tally,
    pub(crate) scanned: ScanTotals,
    pub(crate) audited: ConsumedTallies,
}

#[derive(Debug)]
enum WorkerOutcome {
    Produced { unsent: u64 },
    Tailed(Tally),
    Scanned(ScanTotals),
    Audited(ConsumedTallies),
}

impl Workers {
    /// Creates an empty set of tasks.
    pub(crate) fn new(target: &Arc<Target>, load: &Arc<Load>, schedule: Schedule) -> Self {
        let target = Arc::clone(target);
        let load = Arc::clone(load);
        Self {
            target,
            load,
            schedule,
            tasks: JoinSet::new(),
            running_producers: 0,
            totals: WorkerTotals::default(),
        }
    }

    /// Starts the producers. Their record numbers use producer numbers starting at `first`.
    pub(crate) fn spawn_producers(
        &mut self,
        first: u32,
        stop_condition: ProducerStopCondition,
        ahead_bytes_max: Option<u64>,
        outcomes: &Arc<WriteOutcomeTracker>,
        recorder: &Arc<Recorder>,
    ) {
        let Self { target, load, schedule, .. } = self;
        let filler = RecordWriter::filler(load.record_bytes);
        for number in 0..load.producers {
            let record_writer =
                RecordWriter::new(first + number, load.record_bytes, Arc::clone(&filler));
            let timeout = Producer::broker_timeout(target.client.timeout());
            let encoder = RequestEncoder::new(Arc::clone(load), target, record_writer, timeout);
            let pace = match stop_condition {
                ProducerStopCondition::Time => Pace::new(load, number),
                ProducerStopCondition::Requests(_) => Pace::Closed,
            };
            let producer = Producer {
                number,
                target: Arc::clone(target),
                path: load.path,
                encoder,
                pace,
                schedule: *schedule,
                stop_condition,
                ahead_bytes_max,
                partitions: producer_partitions(number, load),
                outcomes: Arc::clone(outcomes),
                recorder: Arc::clone(recorder),
            };
            self.running_producers += 1;
            self.tasks.spawn(
                async { Ok(WorkerOutcome::Produced { unsent: producer.run().await? }) }.boxed(),
            );
        }
    }

    /// Starts the tasks that verify records during the run. They retain `keep_bytes` across all
    /// partitions.
    pub(crate) fn spawn_auditors(
        &mut self,
        keep_bytes: u64,
        ends: &FinalEndOffsets,
        outcomes: &Arc<WriteOutcomeTracker>,
    ) {
        let partitions = self.load.partitions;
        for number in 0..AUDITORS.min(partitions) {
            let auditor = Auditor {
                target: Arc::clone(&self.target),
                partitions: assigned_partitions(number, AUDITORS, partitions),
                keep_bytes: keep_bytes / u64::from(partitions),
                ends: ends.clone(),
                outcomes: Arc::clone(outcomes),
            };
            self.tasks.spawn(async { Ok(WorkerOutcome::Audited(auditor.run().await?)) }.boxed());
        }
    }

    /// Starts consumers that read records as they arrive.
    pub(crate) fn spawn_tail_consumers(
        &mut self,
        consumers: u32,
        ends: &FinalEndOffsets,
        recorder: &Arc<Recorder>,
    ) {
        for number in 0..consumers.min(self.load.partitions) {
            let tail = TailConsumer {
                target: Arc::clone(&self.target),
                partitions: assigned_partitions(number, consumers, self.load.partitions),
                path: self.load.path,
                schedule: self.schedule,
                ends: ends.clone(),
                recorder: Arc::clone(recorder),
            };
            self.tasks.spawn(async { Ok(WorkerOutcome::Tailed(tail.run().await?)) }.boxed());
        }
    }

    /// Starts subscribers that each receive every record.
    pub(crate) fn spawn_subscribers(
        &mut self,
        subscribers: u32,
        ends: &FinalEndOffsets,
        recorder: &Arc<Recorder>,
    ) {
        for number in 0..subscribers {
            let subscriber = Subscriber {
                number,
                target: Arc::clone(&self.target),
                record_bytes: self.load.record_bytes,
                schedule: self.schedule,
                ends: ends.clone(),
                recorder: Arc::clone(recorder),
            };
            self.tasks.spawn(async { Ok(WorkerOutcome::Tailed(subscriber.run().await?)) }.boxed());
        }
    }

    /// Starts consumers that repeatedly read the preloaded records.
    pub(crate) fn spawn_scan_consumers(
        &mut self,
        consumers: u32,
        digests: &Arc<[PartitionDigest]>,
        recorder: &Arc<Recorder>,
    ) {
        for number in 0..consumers {
            let scan = ScanConsumer {
                target: Arc::clone(&self.target),
                partitions: assigned_partitions(number, consumers, self.load.partitions),
                path: self.load.path,
                schedule: self.schedule,
                digests: Arc::clone(digests),
                recorder: Arc::clone(recorder),
            };
            self.tasks.spawn(async { Ok(WorkerOutcome::Scanned(scan.run().await?)) }.boxed());
        }
    }

    /// Completes when any task fails.
    pub(crate) async fn failure(&mut self) -> Failure {
        while let Some(joined) = self.tasks.join_next().await {
            if let Err(failure) = self.record_outcome(joined) {
                return failure;
            }
        }
        std::future::pending().await
    }

    /// Waits until all producers have ended.
    pub(crate) async fn join_producers(&mut self) -> Result<(), Failure> {
        while self.running_producers > 0 {
            match self.tasks.join_next().await {
                Some(joined) => self.record_outcome(joined)?,
                None => break,
            }
        }
        Ok(())
    }

    /// Waits until all tasks have finished, and returns their combined results.
    pub(crate) async fn join_all(mut self) -> Result<WorkerTotals, Failure> {
        while let Some(joined) = self.tasks.join_next().await {
            self.record_outcome(joined)?;
        }
        Ok(self.totals)
    }

    fn record_outcome(
        &mut self,
        joined: Result<Result<WorkerOutcome, Failure>, JoinError>,
    ) -> Result<(), Failure> {
        let to_failure = |error| Failure::new(Exit::Failed, format!("a task failed: {error}"));
        match joined.map_err(to_failure)?? {
            WorkerOutcome::Produced { unsent } => {
                self.running_producers -= 1;
                self.totals.unsent += unsent;
            }
            WorkerOutcome::Tailed(tally) => self.totals.tailed += tally,
            WorkerOutcome::Scanned(scanned) => self.totals.scanned.add(scanned),
            WorkerOutcome::Audited(consumed) => self.totals.audited.merge(consumed),
        }
        Ok(())
    }
}

/// Returns the partitions that a producer cycles through. With `WritePath::Single`, each producer
/// uses all of them, from a staggered start.
fn producer_partitions(number: u32, load: &Load) -> Vec<u32> {
    let Load { path, producers, partitions, .. } = *load;
    if path != WritePath::Single {
        return assigned_partitions(number, producers, partitions);
    }
    let first = number * partitions.div_ceil(producers) % partitions;
    (first..partitions).chain(0..first).collect()
}

/// Returns the partitions of worker `number` out of `workers`. If there are more workers than
/// partitions, workers share partitions.
fn assigned_partitions(number: u32, workers: u32, partitions: u32) -> Vec<u32> {
    let own: Vec<u32> = (0..partitions).filter(|partition| partition % workers == number).collect();
    if own.is_empty() { vec![number % partitions] } else { own }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_has_a_worker_and_every_worker_a_partition() {
        assert_eq!(assigned_partitions(1, 3, 7), [1, 4]);
        assert_eq!(assigned_partitions(0, 3, 7), [0, 3, 6]);
        assert_eq!(assigned_partitions(6, 16, 4), [2]);
    }
}
