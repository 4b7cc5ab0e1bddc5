//! Writes a run's history as it happens. Each event gets its timestamp while the writer is locked,
//! so the lines are in time order.

use parking_lot::{Mutex, MutexGuard};
use protocol::api::ReceiptStatus;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::File;
use std::io::{self, BufWriter};
use std::path::Path;
use std::time::{Duration, Instant};

use crate::cluster::name_of;
use crate::history::keys::{KeyCoverage, KeyRequest, KeyStep};
use crate::history::queue::{Action, Delivery, QueueStep};
use crate::history::schema::SchemaStep;
use crate::history::transaction::Step;
use crate::history::{Detail, Event, Header, Key, Kind, Micro, Note, Operation, Process, Writer};
use crate::index::OpKind;

/// Records the history of a run in progress.
pub struct Recorder {
    started: Instant,
    inner: Mutex<Inner>,
}

struct Inner {
    writer: Option<Writer<BufWriter<File>>>,
    /// The first write error, if any.
    failure: Option<io::Error>,
    counts: Counts,
}

/// Counters that a run uses to track its progress.
#[derive(Default)]
struct Counts {
    completed: BTreeMap<OpKind, Tally>,
    /// The highest acknowledged epoch, by partition and producer id.
    epochs: HashMap<(Key, u64), u32>,
    fenced: u64,
    /// Commits that were acknowledged, by group.
    commits: BTreeMap<String, u64>,
    transactions: Tally,
    /// The confirmed decisions of a queue's workers.
    decisions: u64,
    long_locks: BTreeSet<Delivery>,
    schema_ids: BTreeSet<u32>,
    /// The id of the latest request of the `keys` workload.
    key_request: u64,
    keys: KeyCoverage,
}

impl Counts {
    fn record(&mut self, kind: Kind, operation: &Operation, detail: &Detail) {
        let tally = self.completed.entry(OpKind::of(operation)).or_default();
        match kind {
            Kind::Invoke => return,
            Kind::Ok => tally.ok += 1,
            Kind::Fail => tally.fail += 1,
            Kind::Info => tally.unknown += 1,
        }
        if let (Kind::Ok, Operation::Commit(commit)) = (kind, operation) {
            *self.commits.entry(commit.group.clone()).or_default() += 1;
        }
        let (Operation::Send(sent), Some(stamp)) = (operation, detail.producer) else { return };
        let Some(Micro::Send(key, _)) = sent.first() else { return };
        let newest = self.epochs.entry((*key, stamp.id)).or_default();
        match kind {
            Kind::Ok => *newest = stamp.epoch.max(*newest),
            Kind::Fail => self.fenced += u64::from(stamp.epoch < *newest),
            Kind::Invoke | Kind::Info => {}
        }
    }
}

/// The number of operations of one kind, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Operations that were acknowledged.
    pub ok: u64,
    /// Operations that certainly had no effect.
    pub fail: u64,
    /// Operations whose outcome is unknown.
    pub unknown: u64,
}

impl Recorder {
    /// Creates the history file and writes its header.
    pub fn begin(path: &Path, header: &Header) -> io::Result<Self> {
        let writer = Writer::begin(BufWriter::new(File::create(path)?), header)?;
        Ok(Self {
            started: Instant::now(),
            inner: Mutex::new(Inner {
                writer: Some(writer),
                failure: None,
                counts: Counts::default(),
            }),
        })
    }

    /// Returns the time since the history began.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Writes one event. A write error is returned later by `finish`, which fails the run.
    pub fn record(&self, process: Process, kind: Kind, operation: Operation, detail: Detail) {
        let mut inner = self.lock();
        inner.counts.record(kind, &operation, &detail);
        let mut event = Event { index: 0, time: self.time(), process, kind, operation, detail };
        let written = inner.writer.as_mut().map(|writer| writer.append(&mut event));
        if let Some(Err(error)) = written {
            inner.failure.get_or_insert(error);
        }
    }

    /// Writes one step of the `transactions` workload.
    pub fn record_step(&self, step: Step) {
        match step {
            Step::Committed(_) => self.lock().counts.transactions.ok += 1,
            Step::Aborted(_) => self.lock().counts.transactions.fail += 1,
            Step::Begin { .. } | Step::Committing(_) | Step::Read { .. } | Step::Final(_) => {}
        }
        self.record(Process::Observer, Kind::Info, Operation::Transaction(step), Detail::default());
    }

    /// Returns the number of commits (`ok`) and aborts (`fail`) so far in the `transactions`
    /// workload.
    pub fn transactions(&self) -> Tally {
        self.lock().counts.transactions
    }

    /// Writes one step of the `queues` workload.
    pub fn record_queue_step(&self, step: QueueStep) {
        if let QueueStep::Settled(action, delivery, status) = &step {
            let counts = &mut self.lock().counts;
            counts.decisions += u64::from(*status == ReceiptStatus::Ok);
            if *action == Action::Extend {
                counts.long_locks.insert(delivery.clone());
            } else if *action == Action::Release && *status != ReceiptStatus::Unknown {
                counts.long_locks.remove(delivery);
            }
        }
        self.record(Process::Observer, Kind::Info, Operation::Queue(step), Detail::default());
    }

    /// Writes one note.
    pub(crate) fn record_note(&self, note: &Note) {
        let mut inner = self.lock();
        let written = inner.writer.as_mut().map(|writer| writer.append_note(self.time(), note));
        if let Some(Err(error)) = written {
            inner.failure.get_or_insert(error);
        }
    }

    /// Returns the number of confirmed decisions so far in the `queues` workload.
    pub(crate) fn decisions(&self) -> u64 {
        self.lock().counts.decisions
    }

    /// Returns the deliveries whose locks may have been extended, and are not known to be released.
    pub(crate) fn long_locks(&self) -> Vec<Delivery> {
        self.lock().counts.long_locks.iter().cloned().collect()
    }

    /// Writes one step of the `schemas` workload, with the node that got the request.
    pub(crate) fn record_schema_step(&self, node: Option<u8>, step: SchemaStep) {
        if let SchemaStep::Registered(registration) = &step {
            self.lock().counts.schema_ids.insert(registration.id);
        }
        let detail = Detail { node: node.map(name_of), ..Detail::default() };
        self.record(Process::Observer, Kind::Info, Operation::Schema(step), detail);
    }

    /// Returns the ids that the schema registry has acknowledged so far.
    pub(crate) fn schema_ids(&self) -> Vec<u32> {
        self.lock().counts.schema_ids.iter().copied().collect()
    }

    /// Writes the beginning of a request of the `keys` workload, and returns its id.
    pub(crate) fn begin_key_request(&self, request: &KeyRequest) -> u64 {
        let id = {
            let mut inner = self.lock();
            inner.counts.key_request += 1;
            inner.counts.key_request
        };
        self.record_key_step(None, KeyStep::Began(id, request.clone()));
        id
    }

    /// Writes one step of the `keys` workload, with the node that got the last attempt.
    pub(crate) fn record_key_step(&self, node: Option<u8>, step: KeyStep) {
        self.lock().counts.keys.add(&step);
        let detail = Detail { node: node.map(name_of), ..Detail::default() };
        self.record(Process::Observer, Kind::Info, Operation::Keys(step), detail);
    }

    /// Returns the results so far in the `keys` workload.
    pub(crate) fn key_coverage(&self) -> KeyCoverage {
        self.lock().counts.keys
    }

    fn time(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Returns the outcomes so far of one kind of operation.
    pub fn tally(&self, op_kind: OpKind) -> Tally {
        self.lock().counts.completed.get(&op_kind).copied().unwrap_or_default()
    }

    /// Returns the number of failed writes whose producer had already written with a newer epoch.
    pub fn fenced(&self) -> u64 {
        self.lock().counts.fenced
    }

    /// Returns the number of acknowledged offset commits of a group.
    pub fn commits(&self, group: &str) -> u64 {
        self.lock().counts.commits.get(group).copied().unwrap_or_default()
    }

    /// Completes the history and syncs it to disk.
    pub fn finish(&self) -> io::Result<()> {
        let mut inner = self.lock();
        if let Some(error) = inner.failure.take() {
            return Err(error);
        }
        let Some(writer) = inner.writer.take() else { return Ok(()) };
        let file = writer.finish()?.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.sync_all()
    }
}
