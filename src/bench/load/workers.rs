//! Starts and joins the producer and consumer tasks of a run.

use super::auditor::Auditor;
use super::consumer::{FinalEndOffsets, ScanConsumer, ScanTotals, TailConsumer};
use super::producer::{Producer, ProducerStopCondition};
use super::recorder::Recorder;
use super::schedule::{Pace, Schedule};
use super::subscriber::Subscriber;
use crate::bench::options::{Load, WritePath};
use crate::bench::verify::readback::PartitionDigest;
use crate::bench::verify::write_outcomes::{ConsumedTallies, WriteOutcomeTracker};
use crate::bench::wire::record::{RecordWriter, Tally};
use crate::bench::wire::request::RequestEncoder;
use crate::bench::wire::target::Target;
use crate::cli::exit::Exit;
use crate::cli::failure::Failure;
use std::sync::Arc;
use tokio::task::{JoinError, JoinSet};

/// The number of tasks that verify records during a run with `--keep`.
const AUDITORS: u32 = 2;

/// The running tasks of a run. Dropping this aborts any that remain.
#[derive(Debug)]
pub(in crate::bench) struct Workers {
    target: Arc<Target>,
    load: Arc<Load>,
    schedule: Schedule,
    tasks: JoinSet<Result<WorkerOutcome, Failure>>,
    producing: u32,
    /// The combined results of the tasks that have finished.
    pub(in crate::bench) came_to: WorkerTotals,
}

/// The combined results of a run's tasks.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::bench) struct WorkerTotals {
    /// The number of records that were scheduled but not sent.
    pub(in crate::bench) unsent: u64,
    pub(in crate::bench) tailed: Tally,
    pub(in crate::bench) scanned: ScanTotals,
    pub(in crate::bench) audited: ConsumedTallies,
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
    pub(in crate::bench) fn new(
        target: &Arc<Target>,
        load: &Arc<Load>,
        schedule: Schedule,
    ) -> Self {
        let (target, load) = (Arc::clone(target), Arc::clone(load));
        Self {
            target,
            load,
            schedule,
            tasks: JoinSet::new(),
            producing: 0,
            came_to: WorkerTotals::default(),
        }
    }

    /// Starts the producers. Their record numbers use producer numbers starting at `first`.
    pub(in crate::bench) fn produce(
        &mut self,
        first: u32,
        goal: ProducerStopCondition,
        ahead_bytes_max: Option<u64>,
        ledger: &Arc<WriteOutcomeTracker>,
        recorder: &Arc<Recorder>,
    ) {
        let Self { target, load, schedule, .. } = self;
        let filler = RecordWriter::filler(load.record_bytes);
        for number in 0..load.producers {
            let pen = RecordWriter::new(first + number, load.record_bytes, Arc::clone(&filler));
            let timeout = Producer::broker_timeout(target.client.timeout());
            let writer = RequestEncoder::new(Arc::clone(load), target, pen, timeout);
            let pace = match goal {
                ProducerStopCondition::Time => Pace::new(load, number),
                ProducerStopCondition::Requests(_) => Pace::Closed,
            };
            let producer = Producer {
                number,
                target: Arc::clone(target),
                path: load.path,
                writer,
                pace,
                schedule: *schedule,
                goal,
                ahead_bytes_max,
                partitions: turns_of(number, load),
                ledger: Arc::clone(ledger),
                recorder: Arc::clone(recorder),
            };
            self.producing += 1;
            self.tasks
                .spawn(async { Ok(WorkerOutcome::Produced { unsent: producer.run().await? }) });
        }
    }

    /// Starts the tasks that verify records during the run. They retain `keep_bytes` across all partitions.
    pub(in crate::bench) fn audit(
        &mut self,
        keep_bytes: u64,
        ends: &FinalEndOffsets,
        ledger: &Arc<WriteOutcomeTracker>,
    ) {
        let partitions = self.load.partitions;
        for number in 0..AUDITORS.min(partitions) {
            let auditor = Auditor {
                target: Arc::clone(&self.target),
                partitions: share(number, AUDITORS, partitions),
                keep_bytes: keep_bytes / u64::from(partitions),
                ends: ends.clone(),
                ledger: Arc::clone(ledger),
            };
            self.tasks.spawn(async { Ok(WorkerOutcome::Audited(auditor.run().await?)) });
        }
    }

    /// Starts consumers that read records as they arrive.
    pub(in crate::bench) fn tail(
        &mut self,
        consumers: u32,
        ends: &FinalEndOffsets,
        recorder: &Arc<Recorder>,
    ) {
        for number in 0..consumers.min(self.load.partitions) {
            let tail = TailConsumer {
                target: Arc::clone(&self.target),
                partitions: share(number, consumers, self.load.partitions),
                path: self.load.path,
                schedule: self.schedule,
                ends: ends.clone(),
                recorder: Arc::clone(recorder),
            };
            self.tasks.spawn(async { Ok(WorkerOutcome::Tailed(tail.run().await?)) });
        }
    }

    /// Starts subscribers that each receive every record.
    pub(in crate::bench) fn subscribe(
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
            self.tasks.spawn(async { Ok(WorkerOutcome::Tailed(subscriber.run().await?)) });
        }
    }

    /// Starts consumers that repeatedly read the preloaded records.
    pub(in crate::bench) fn scan(
        &mut self,
        consumers: u32,
        shelves: &Arc<[PartitionDigest]>,
        recorder: &Arc<Recorder>,
    ) {
        for number in 0..consumers {
            let scan = ScanConsumer {
                target: Arc::clone(&self.target),
                partitions: share(number, consumers, self.load.partitions),
                path: self.load.path,
                schedule: self.schedule,
                shelves: Arc::clone(shelves),
                recorder: Arc::clone(recorder),
            };
            self.tasks.spawn(async { Ok(WorkerOutcome::Scanned(scan.run().await?)) });
        }
    }

    /// Completes when any task fails.
    pub(in crate::bench) async fn failure(&mut self) -> Failure {
        while let Some(ended) = self.tasks.join_next().await {
            if let Err(failure) = self.end(ended) {
                return failure;
            }
        }
        std::future::pending().await
    }

    /// Waits until all producers have ended.
    pub(in crate::bench) async fn produced(&mut self) -> Result<(), Failure> {
        while self.producing > 0 {
            match self.tasks.join_next().await {
                Some(ended) => self.end(ended)?,
                None => break,
            }
        }
        Ok(())
    }

    /// Waits until all tasks have finished, and returns their combined results.
    pub(in crate::bench) async fn ended(mut self) -> Result<WorkerTotals, Failure> {
        while let Some(ended) = self.tasks.join_next().await {
            self.end(ended)?;
        }
        Ok(self.came_to)
    }

    fn end(
        &mut self,
        ended: Result<Result<WorkerOutcome, Failure>, JoinError>,
    ) -> Result<(), Failure> {
        let broken = |error| Failure::new(Exit::Failed, format!("a task failed: {error}"));
        match ended.map_err(broken)?? {
            WorkerOutcome::Produced { unsent } => {
                self.producing -= 1;
                self.came_to.unsent += unsent;
            }
            WorkerOutcome::Tailed(tally) => self.came_to.tailed += tally,
            WorkerOutcome::Scanned(scanned) => self.came_to.scanned.add(scanned),
            WorkerOutcome::Audited(consumed) => self.came_to.audited.add(consumed),
        }
        Ok(())
    }
}

/// Returns the partitions that a producer cycles through. With `WritePath::Single`, each producer uses all of them, from a
/// staggered start.
fn turns_of(number: u32, load: &Load) -> Vec<u32> {
    let Load { path, producers, partitions, .. } = *load;
    if path != WritePath::Single {
        return share(number, producers, partitions);
    }
    let first = number * partitions.div_ceil(producers) % partitions;
    (first..partitions).chain(0..first).collect()
}

/// Returns the partitions of worker `number` out of `all`. If there are more workers than partitions, workers share
/// partitions.
fn share(number: u32, all: u32, partitions: u32) -> Vec<u32> {
    let own: Vec<u32> = (0..partitions).filter(|partition| partition % all == number).collect();
    if own.is_empty() { vec![number % partitions] } else { own }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_has_a_worker_and_every_worker_a_partition() {
        assert_eq!(share(1, 3, 7), [1, 4]);
        assert_eq!(share(0, 3, 7), [0, 3, 6]);
        assert_eq!(share(6, 16, 4), [2]);
    }
}
